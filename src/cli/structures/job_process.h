/* SPDX-License-Identifier: Apache-2.0 */
/** The child process that "mcomp jobs work" starts for one job. It runs in its own session, so that Ctrl-C reaches only
 *  the worker, and so that it can be signalled together with its children. It is killed if the worker dies. Use these
 *  functions only on the main thread. */
#ifndef CLI_STRUCTURES_JOB_PROCESS_H
#define CLI_STRUCTURES_JOB_PROCESS_H

#include <stdbool.h>
#include <sys/types.h>

#include "mcomp_jobs.h"

#define JOB_PROCESS_TAIL_BYTES 900u /* Leaves space for the exit status in a job's error text. */

struct job_process {
    pid_t pid;
    int stderr_fd; /* Read end of the pipe for its standard error, or -1 after the end of the output. */
    int status;    /* Wait status, set by job_process_finish(). */
    char tail[JOB_PROCESS_TAIL_BYTES]; /* The end of its standard error. */
    size_t tail_bytes;
};

/** Starts `line` without a shell, with the job's value on standard input and its details in MCOMP_JOB_* variables. Its
 *  standard output goes to `stdout_fd`. Returns 0 or an errno value. After 0, the caller must call
 *  job_process_finish(). */
int job_process_start(struct job_process *process, char *const *line, const char *queue, const struct mcomp_job *job,
                      int stdout_fd);

/** Reads up to `capacity` bytes of the process's standard error, and retains its end. Does not wait. Returns the number
 *  of bytes. */
size_t job_process_read_stderr(struct job_process *process, char *data, size_t capacity);

/** Returns true if the process has exited. Does not wait. Its id stays reserved until job_process_finish(). */
bool job_process_has_exited(const struct job_process *process);

/** Sends a signal to the process and the other members of its process group. */
void job_process_signal(const struct job_process *process, int number);

/** Waits for the process to exit, sets `status`, and closes the pipe. */
void job_process_finish(struct job_process *process);

/** Formats why the finished process failed: its exit status or signal, and the end of its standard error. */
void job_process_format_error(const struct job_process *process, char text[MCOMP_JOB_ERROR_MAX + 1]);

#endif
