/* SPDX-License-Identifier: Apache-2.0 */
/** Tests periodically whether this process could start again with the files that are on the disk now: mcomp.cfg, and
 *  the certificate, key and CA that it names. The result is only reported. */
#ifndef SERVER_MONITOR_FILE_PROBE_H
#define SERVER_MONITOR_FILE_PROBE_H

#include "config/config.h"
#include "mcomp.pb-c.h"

/** Starts the probe's thread. Borrows `config` until file_probe_stop(). Returns false on failure. Call it once, after
 *  rights_init(). `has_listen_option` says that the process does not listen at its address in the file. */
bool file_probe_start(const struct config *config, uint32_t node, bool second, bool has_listen_option);

/** Stops the thread, if it was started, without waiting for the disk. */
void file_probe_stop(void);

/** Fills `access_hash`, and the fields about unusable files, whose text is valid until this thread's next call. Any
 *  thread. */
void file_probe_fill(Mcomp__V1__StatusResult *status);

/** Fills the fields that StatusQuery.access requests. Call it after file_probe_fill(). Any thread. */
void file_probe_fill_access(Mcomp__V1__StatusResult *status);

#endif
