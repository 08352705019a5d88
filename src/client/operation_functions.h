/* SPDX-License-Identifier: Apache-2.0 */
/** The functions of the rows in operations.c, by the file in which they stand. What they have to do, struct operation says. */
#ifndef CLIENT_OPERATION_FUNCTIONS_H
#define CLIENT_OPERATION_FUNCTIONS_H

#include "client/conn/conn.h"

/* ---- for these functions ---- */

/** A call is not accepted: say in *error (may be NULL; set but for its spans) that nothing of it is done. Returns status. */
enum mcomp_status plan_refuse(const struct submission *wanted, enum mcomp_status status, struct mcomp_error *error);

/** A piece of the operation's kind for this node: the only place that chooses the connection for it. NULL: no memory. */
struct piece *plan_piece(struct op *op, uint32_t node);

/* ---- the functions ---- */

/* plan.c. The range is in the grid; all of it on one node. Then: a piece for each node in the range. */
enum mcomp_status plan_check_range(const struct mcomp *grid, struct submission *wanted, struct mcomp_error *error);
enum mcomp_status plan_check_word(const struct mcomp *grid, struct submission *wanted, struct mcomp_error *error);
bool plan_range(struct op *op, const struct submission *wanted);

/* region_io.c */
bool region_plan(struct op *op, const struct submission *wanted);
uint8_t *region_encode_read(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
uint8_t *region_encode_write(uint8_t *out, struct piece *piece, uint32_t timeout_ms);

/* multi.c. The check also sets wanted->length, to the sum. */
enum mcomp_status multi_check(const struct mcomp *grid, struct submission *wanted, struct mcomp_error *error);
void multi_refuse(const struct submission *wanted, struct mcomp_error *error);
bool multi_plan(struct op *op, const struct submission *wanted);
uint8_t *multi_encode(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
bool multi_take(struct piece *piece, const struct wire_response *response);

/* restore.c */
enum mcomp_status restore_check(const struct mcomp *grid, struct submission *wanted, struct mcomp_error *error);
bool restore_plan(struct op *op, const struct submission *wanted);
uint8_t *restore_encode(uint8_t *out, struct piece *piece, uint32_t timeout_ms);

/* query.c. The node exists. */
enum mcomp_status query_check(const struct mcomp *grid, struct submission *wanted, struct mcomp_error *error);
bool query_plan(struct op *op, const struct submission *wanted);
uint8_t *query_encode(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
bool query_take(struct piece *piece, const struct wire_response *response);

/* dict_request.c. Steps are sent as EXECUTE. */
enum mcomp_status dict_check_step(const struct mcomp *grid, struct submission *wanted, struct mcomp_error *error);
bool dict_plan_get(struct op *op, const struct submission *wanted);
uint8_t *dict_encode_get(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
bool dict_take_get(struct piece *piece, const struct wire_response *response);

/* txn.c: what can only be seen of all items together. */
enum mcomp_status txn_check(const struct mcomp *grid, struct submission *wanted, struct mcomp_error *error);

/* txn_run.c */
void run_refuse(const struct submission *wanted, struct mcomp_error *error);
bool run_plan(struct op *op, const struct submission *wanted);
bool run_plan_add(struct op *op, const struct submission *wanted);
bool run_plan_swap(struct op *op, const struct submission *wanted);

/* txn_message.c. Votes, and what comes after them. Decisions of the same outcome go together if they bring no data. */
uint8_t *txn_encode_vote(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
uint8_t *txn_encode_other(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
bool txn_joins(const struct piece *first, const struct piece *second);
bool txn_take_answer(struct piece *piece, const struct wire_response *response);

/* sessions.c */
uint8_t *session_encode(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
bool session_take(struct piece *piece, const struct wire_response *response);

#endif
