/* SPDX-License-Identifier: Apache-2.0 */
/* clang-format off: cmocka.h needs these before it */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
/* clang-format on */

#include "server/conn/fair_queue.h"

static void lines_are_served_round_robin(void **state)
{
    struct fair_queue queue = {0};
    struct fair_fifo greedy = {0}, light = {0};
    struct fair_item many[4], few[2];
    (void)state;
    assert_null(fair_queue_pop(&queue));
    for (int i = 0; i < 4; i++)
        fair_queue_push(&queue, &greedy, &many[i]);
    fair_queue_push(&queue, &light, &few[0]);
    assert_ptr_equal(fair_queue_pop(&queue), &many[0]);
    assert_ptr_equal(fair_queue_pop(&queue), &few[0]);
    assert_ptr_equal(fair_queue_pop(&queue), &many[1]);
    fair_queue_push(&queue, &light, &few[1]); /* this client's queue had become empty */
    assert_ptr_equal(fair_queue_pop(&queue), &many[2]);
    assert_ptr_equal(fair_queue_pop(&queue), &few[1]);
    assert_ptr_equal(fair_queue_pop(&queue), &many[3]);
    assert_null(fair_queue_pop(&queue));
    fair_queue_push(&queue, &greedy, &many[0]);
    assert_ptr_equal(fair_queue_pop(&queue), &many[0]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(lines_are_served_round_robin)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
