/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/scheduling_delay.h"

#define SECOND_NS UINT64_C(1000000000)

void delay_record(struct delay *delay, uint64_t *due_ns, uint64_t now_ns, uint64_t interval_ns)
{
    uint64_t late_us = *due_ns && now_ns > *due_ns ? (now_ns - *due_ns) / 1000u : 0;
    uint32_t second = (uint32_t)(now_ns / SECOND_NS);
    _Atomic uint64_t *worst = &delay->worst[second % DELAY_SECONDS];
    uint64_t before = atomic_load_explicit(worst, memory_order_relaxed);
    *due_ns = now_ns + interval_ns;
    if (late_us > UINT32_MAX)
        late_us = UINT32_MAX;
    if (before >> 32 != second || (uint32_t)before < late_us)
        atomic_store_explicit(worst, (uint64_t)second << 32 | late_us, memory_order_relaxed);
}

uint64_t delay_worst_ns(const struct delay *delay, uint64_t now_ns)
{
    uint32_t second = (uint32_t)(now_ns / SECOND_NS), most_us = 0;
    for (uint32_t i = 0; i < DELAY_SECONDS; i++) {
        uint64_t worst = atomic_load_explicit(&delay->worst[i], memory_order_relaxed);
        if (second - (uint32_t)(worst >> 32) < DELAY_SECONDS && (uint32_t)worst > most_us)
            most_us = (uint32_t)worst;
    }
    return (uint64_t)most_us * 1000u;
}
