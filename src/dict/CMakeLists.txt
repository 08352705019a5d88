# SPDX-License-Identifier: Apache-2.0
# Uses the client library by client/dict.h and client/jobs.h, and is a part of libmcomp itself.
mcomp_part(dict calls.c home.c job_keeper.c jobs.c log.c wait.c LINK mcomp_base)
