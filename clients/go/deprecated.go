// SPDX-License-Identifier: Apache-2.0

package mcomp

// Constant names from version 0.2.
//
// Deprecated: use CopyRolePrimary, RestoreStateLost and so on.
const (
	CopyRole_COPY_ROLE_UNSPECIFIED = CopyRoleUnspecified
	CopyRole_COPY_ROLE_WAITING     = CopyRoleWaiting
	CopyRole_COPY_ROLE_PRIMARY     = CopyRolePrimary
	CopyRole_COPY_ROLE_BACKUP      = CopyRoleBackup
	CopyRole_COPY_ROLE_FILLING     = CopyRoleFilling

	RestoreState_RESTORE_STATE_UNSPECIFIED = RestoreStateUnspecified
	RestoreState_RESTORE_STATE_BEGUN       = RestoreStateBegun
	RestoreState_RESTORE_STATE_PART        = RestoreStatePart
	RestoreState_RESTORE_STATE_COMPLETE    = RestoreStateComplete
	RestoreState_RESTORE_STATE_LOST        = RestoreStateLost
)

// Enum tables from version 0.2.
//
// Deprecated: use the String method to get the name of a value.
var (
	CopyRole_name      = pbCopyRole_name
	CopyRole_value     = pbCopyRole_value
	RestoreState_name  = pbRestoreState_name
	RestoreState_value = pbRestoreState_value
)
