/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/call_counts.h"

#include <stdatomic.h>

#include "server/gateway/methods/methods.h"

/* The row after the last method's is for unknown paths, which must not become labels: callers could create any number of them. */
static _Atomic uint64_t counts[METHODS_MAX + 1][MCOMP_UNAUTHENTICATED + 1];

void call_counts_add(const struct method *method, enum mcomp_status status)
{
    size_t method_count;
    const struct method *methods = method_list(&method_count);
    atomic_fetch_add_explicit(&counts[method ? (size_t)(method - methods) : method_count][status], 1, memory_order_relaxed);
}

void call_counts_visit(void (*visit)(void *arg, const char *method, enum mcomp_status status, uint64_t count), void *arg)
{
    size_t method_count;
    const struct method *methods = method_list(&method_count);
    for (size_t i = 0; i <= method_count; i++) {
        for (enum mcomp_status status = MCOMP_OK; status <= MCOMP_UNAUTHENTICATED; status++) {
            uint64_t count = atomic_load_explicit(&counts[i][status], memory_order_relaxed);
            if (count > 0)
                visit(arg, i < method_count ? methods[i].path + 1 : "unknown", status, count);
        }
    }
}
