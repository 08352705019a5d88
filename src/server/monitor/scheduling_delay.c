/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/scheduling_delay.h"

#include "base/time_units.h"

void delay_record(struct delay *delay, uint64_t *due_ns, uint64_t now_ns, uint64_t interval_ns)
{
    uint64_t late_us = *due_ns && now_ns > *due_ns ? (now_ns - *due_ns) / NS_PER_US : 0;
    uint32_t second = (uint32_t)(now_ns / NS_PER_S);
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
    uint32_t second = (uint32_t)(now_ns / NS_PER_S), most_us = 0;
    for (uint32_t i = 0; i < DELAY_SECONDS; i++) {
        uint64_t worst = atomic_load_explicit(&delay->worst[i], memory_order_relaxed);
        if (second - (uint32_t)(worst >> 32) < DELAY_SECONDS && (uint32_t)worst > most_us)
            most_us = (uint32_t)worst;
    }
    return (uint64_t)most_us * NS_PER_US;
}
