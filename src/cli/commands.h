/* SPDX-License-Identifier: Apache-2.0 */
/** The commands, one file each. */
#ifndef CLI_COMMANDS_H
#define CLI_COMMANDS_H

#include "cli/cli.h"

extern const struct command command_status, command_read, command_write, command_add, command_cas, command_load, command_save, command_bench,
    command_config_check, command_snapshot_now, command_snapshot_status, command_snapshot_list, command_snapshot_fetch,
    command_snapshot_unlabel, command_snapshot_show, command_snapshot_verify,
    command_snapshot_read, command_snapshot_diff, command_snapshot_restore, command_serve, command_txn, command_txn_list, command_watch,
    command_map, command_stats, command_top, command_dump, command_completion, command_init, command_machine_list,
    command_doctor, command_recover, command_copies, command_cert_init, command_cert_node, command_cert_user, command_cert_admin, command_cert_renew,
    command_cert_list, command_cert_show, command_region_list, command_region_show, command_region_create, command_region_grow, command_region_drop,
    command_region_trust, command_region_scrub, command_region_shrink, command_region_repair, command_array_show,
    command_lock, command_lock_list, command_clients, command_clients_end,
    command_dict_create, command_dict_get, command_dict_put, command_dict_add, command_dict_remove, command_dict_list, command_dict_status,
    command_dict_check, command_dict_load, command_dict_save, command_jobs_put, command_jobs_take, command_jobs_list, command_jobs_retry, command_jobs_status,
    command_dict_entry, command_dict_ttl, command_dict_renew, command_dict_persist, command_dict_clear,
    command_machine_add, command_machine_replace, command_machine_remove, command_machine_revoke, command_machine_check, command_machine_cancel,
    command_limiter_allow, command_limiter_peek, command_limiter_reset,
    command_jobs_schedule, command_jobs_work, command_jobs_get, command_jobs_cancel, command_jobs_failed, command_jobs_remove,
    command_jobs_clear, command_dict_drop, command_limiter_drop, command_jobs_drop, command_log_drop,
    command_table_list, command_table_show, command_table_save, command_table_load, command_table_drop,
    command_log_append, command_log_read, command_log_list, command_log_status, command_web, command_dev, command_run_service;

#endif
