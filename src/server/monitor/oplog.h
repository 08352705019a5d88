/* SPDX-License-Identifier: Apache-2.0 */
/** Operation log: one line for each write and, if asked, each read, in a file; also for what is refused, and for log-ins.
 *
 *    2026-02-03T10:11:12.345678Z client=10.0.0.7:51234 op=write addr=0x1f00 len=512 status=OK
 *
 *  Where connections have TLS, the line ends with who it was: who=user/ana.
 *
 *  Threads that execute put fixed-size records into rings of their own and never wait: a full ring drops the record and counts it.
 *  One thread formats and writes. */
#ifndef SERVER_MONITOR_OPLOG_H
#define SERVER_MONITOR_OPLOG_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "net/wire/wire.h"

struct oplog;

/** Who a record is about: an address in few bytes. */
struct oplog_client {
    uint8_t address[16]; /* IPv4, or the number of a process, in the first four */
    uint16_t port;
    uint16_t who;        /* connected_users_assign_number() of its user; 0: nobody knows */
    uint16_t via;        /* a VIA_ value of oplog_line.h; not 0 once the connection has sent Impersonate */
    uint8_t family;      /* AF_INET, AF_INET6, AF_UNIX, or 0 */
};

/** The one at the other end of a socket. */
void oplog_client_set(struct oplog_client *client, int fd);

#define OPLOG_CLIENT_TEXT_BYTES 64u

/** "10.0.0.7:51234", "[::1]:51234", "unix:4711" with the process, or "unknown". Returns text. */
const char *oplog_client_text(const struct oplog_client *client, char text[OPLOG_CLIENT_TEXT_BYTES]);

/** Can the file be opened, or made? Errors: those of open(2). */
MUST_CHECK enum mcomp_status oplog_check(const char *path, struct err *err);

/** Start logging to path (borrowed; appended to, made if missing) for `threads` producers. Starts a thread. While the file cannot be opened, lines are lost, as
 *  where it cannot be written: who does not want to begin like that calls oplog_check() first. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status oplog_open(struct oplog **log, const char *path, bool reads, uint32_t threads, struct err *err);

/** Record one operation; only thread number `thread` calls this with it. Never waits. */
void oplog_record(struct oplog *log, uint32_t thread, const struct oplog_client *client, const struct wire_request *request,
                  enum mcomp_status status);

/** What happens to a connection and not to bytes. */
enum oplog_event { OPLOG_LOG_IN, OPLOG_REFUSE };

/** Record it. Any thread; takes a mutex for a moment. */
void oplog_event(struct oplog *log, enum oplog_event event, const struct oplog_client *client, enum mcomp_status status);

/** Records a request that creates, grows or drops the region `name`, which must be valid. Any thread; takes a mutex for a moment. */
void oplog_record_region(struct oplog *log, const struct oplog_client *client, enum wire_op op, const char *name, uint64_t address, uint64_t length,
                         enum mcomp_status status);

/** Ask the writing thread to reopen the file by its path. Any thread. */
void oplog_reopen(struct oplog *log);

void oplog_counts(const struct oplog *log, uint64_t *lines, uint64_t *dropped);

/** Why the last lines could not be written, or an empty text, also for NULL. Returns text. Any thread. */
const char *oplog_problem(struct oplog *log, char text[ERR_TEXT_BYTES]);

/** Write what is recorded, fsync, and end the thread. Producers must have stopped. NULL is allowed. */
void oplog_close(struct oplog *log);

#endif
