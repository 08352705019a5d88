// SPDX-License-Identifier: Apache-2.0

package mcomp

import "fmt"

const sizeTolerance = 1 << 20 // per part, since the size of a new part is rounded up

// checkAttempts returns an error if the program has asked for a queue with another number of attempts.
func (s *structure) checkAttempts(found *pbOpenPartResult) error {
	if given, actual := s.jobs.GetAttempts(), found.GetJobs().GetOptions().GetAttempts(); given != 0 && given != actual {
		return failf(FailedPrecondition, "%s exists with attempts %d, not %d: omit the option to use the queue with its jobs, "+
			"or use a new name and pass the option wherever the queue may be created", s.region, actual, given)
	}
	return nil
}

// warnOfIgnoredOptions compares the options that the program has given with the structure that it has opened. Growth is not a difference.
func (s *structure) warnOfIgnoredOptions(parts []*partRegion) {
	isSplit := parts[0].entry.hashes.isSet()
	if given := int(s.dict.GetParts()); given > len(parts) || (given != 0 && given < len(parts) && !isSplit) {
		s.warnOfOption("nodes", uint64(given), uint64(len(parts)))
	}
	size := uint64(0)
	for _, part := range parts {
		size += part.part.Length
	}
	isFixed := s.log != nil || s.dict.GetCache()
	if count := uint64(len(parts)); s.size >= size+count || (s.size != 0 && isFixed && size >= s.size+count*sizeTolerance) {
		s.warnOfOption("size", s.size, size)
	}
}

// warnOfOption warns once for each Grid, since a program may create a handle for each call.
func (s *structure) warnOfOption(option string, given, actual uint64) {
	s.grid.warnOnce(fmt.Sprintf("%s exists with %s", s.region, option),
		"%d, so %s %d is ignored: give the same options wherever it may be created", actual, option, given)
}
