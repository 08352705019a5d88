/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/call_counts.h"

#include <stdatomic.h>

#include "server/gateway/methods/methods.h"

/* Paths that the gateway does not serve share this one, since callers could otherwise create any number of labels. */
static const char unknown_path[] = "/unknown";

/* The rows are in the order of first use. */
static const char *_Atomic paths[METHODS_MAX + 1];
static _Atomic uint64_t counts[METHODS_MAX + 1][MCOMP_UNAUTHENTICATED + 1];

void call_counts_add(const struct method *method, enum mcomp_status status)
{
    const char *path = method ? method->path : unknown_path, *found;
    size_t row = 0;
    while ((found = atomic_load(&paths[row])) && found != path)
        row++;
    if (!found)
        atomic_store(&paths[row], path);
    atomic_fetch_add_explicit(&counts[row][status], 1, memory_order_relaxed);
}

void call_counts_visit(void (*visit)(void *arg, const char *method, enum mcomp_status status, uint64_t count),
                       void *arg)
{
    const char *path;
    for (size_t row = 0; row <= METHODS_MAX && (path = atomic_load(&paths[row])); row++) {
        for (enum mcomp_status status = MCOMP_OK; status <= MCOMP_UNAUTHENTICATED; status++) {
            uint64_t count = atomic_load_explicit(&counts[row][status], memory_order_relaxed);
            if (count > 0)
                visit(arg, path + 1, status, count);
        }
    }
}
