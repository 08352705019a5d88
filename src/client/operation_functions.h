/* SPDX-License-Identifier: Apache-2.0 */
/** Declares the functions used in the table in operations.c, grouped by the file that defines them. See struct
 *  operation for their contracts. */
#ifndef CLIENT_OPERATION_FUNCTIONS_H
#define CLIENT_OPERATION_FUNCTIONS_H

#include "client/conn/conn.h"

/* ---- helpers ---- */

/** Marks the whole range of a rejected call as not done in *error. The rest of *error must be filled already; it may be
 *  NULL. Returns `status`. */
enum mcomp_status plan_mark_not_done(const struct submission *submission, enum mcomp_status status,
                                     struct mcomp_error *error);

/** Allocates the operation's request (piece) for one node, and selects its connection. Returns NULL if out of
 *  memory. */
struct piece *plan_add_piece(struct op *op, uint32_t node);

/* ---- table entries ---- */

/* plan.c: check that a range is inside the grid, check that it is also on one node, and split it into one piece per
 * node. */
enum mcomp_status plan_check_range(const struct mcomp *grid, struct submission *submission, struct mcomp_error *error);
enum mcomp_status plan_check_word(const struct mcomp *grid, struct submission *submission, struct mcomp_error *error);
bool plan_range(struct op *op, const struct submission *submission);

/* region_io.c */
bool region_plan(struct op *op, const struct submission *submission);
uint8_t *region_encode_read(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
uint8_t *region_encode_write(uint8_t *out, struct piece *piece, uint32_t timeout_ms);

/* multi.c. multi_check() also sets the submission's length to the total of its ranges. */
enum mcomp_status multi_check(const struct mcomp *grid, struct submission *submission, struct mcomp_error *error);
void multi_refuse(const struct submission *submission, struct mcomp_error *error);
bool multi_plan(struct op *op, const struct submission *submission);
uint8_t *multi_encode(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
bool multi_handle_response(struct piece *piece, const struct wire_response *response);

/* restore.c */
enum mcomp_status restore_check(const struct mcomp *grid, struct submission *submission, struct mcomp_error *error);
bool restore_plan(struct op *op, const struct submission *submission);
uint8_t *restore_encode(uint8_t *out, struct piece *piece, uint32_t timeout_ms);

/* query.c. query_check() verifies that the node exists. */
enum mcomp_status query_check(const struct mcomp *grid, struct submission *submission, struct mcomp_error *error);
bool query_plan(struct op *op, const struct submission *submission);
uint8_t *query_encode(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
bool query_handle_response(struct piece *piece, const struct wire_response *response);

/* dict_request.c */
enum mcomp_status dict_check_step(const struct mcomp *grid, struct submission *submission, struct mcomp_error *error);
enum mcomp_status dict_relocate(struct submission *submission, struct mcomp_error *error);
bool dict_plan_get(struct op *op, const struct submission *submission);
uint8_t *dict_encode_get(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
bool dict_handle_get_response(struct piece *piece, const struct wire_response *response);
bool dict_handle_usual_get_result(struct piece *piece, const uint8_t *result, const uint8_t *end);

/* table/table.c */
bool table_handle_step_response(struct piece *piece, const struct wire_response *response);

/* txn_call.c */
enum mcomp_status txn_relocate(struct submission *submission, struct mcomp_error *error);

/* single_step_role.c */
bool single_step_plan(struct op *op, const struct submission *submission);
uint8_t *single_step_encode(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
bool single_step_handle_response(struct piece *piece, const struct wire_response *response);
bool single_step_handle_commit(struct piece *piece, const uint8_t *result, const uint8_t *end);

/* dict_batch.c */
bool batch_plan(struct op *op, const struct submission *submission);
uint8_t *batch_encode(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
bool batch_handle_response(struct piece *piece, const struct wire_response *response);

/* txn.c: checks of the transaction as a whole. */
enum mcomp_status txn_check(const struct mcomp *grid, struct submission *submission, struct mcomp_error *error);

/* txn_run.c */
void run_refuse(const struct submission *submission, struct mcomp_error *error);
bool run_plan(struct op *op, const struct submission *submission);
bool run_plan_step(struct op *op, const struct submission *submission);
bool run_plan_add(struct op *op, const struct submission *submission);
bool run_plan_swap(struct op *op, const struct submission *submission);

/* txn_message.c: encodes Prepare and Execute (votes), and Decide and Resolve. Decisions with the same outcome are
 * batched if they return no data. */
uint8_t *txn_encode_vote(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
uint8_t *txn_encode_other(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
bool txn_can_batch(const struct piece *first, const struct piece *second);
bool txn_handle_response(struct piece *piece, const struct wire_response *response);

/* sessions.c */
uint8_t *session_encode(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
bool session_handle_response(struct piece *piece, const struct wire_response *response);

#endif
