/* SPDX-License-Identifier: Apache-2.0 */
/** Measures nanoseconds per TLS record, as the best of several runs. */
#include <stdio.h>
#include <stdlib.h>

#include "base/clock.h"
#include "net/tls/records.h"

#define RUNS 20u
#define RUN_BYTES (8u << 20) /* total size of a run's records, including per-record overhead */
#define RECORD_COST_BYTES 400u

/** Uses the same keys in both directions, so that sealed records can be opened again. */
static void open_keys(struct record_layer *records)
{
    static const struct traffic_secret secret = {.bytes = {1}, .count = 32};
    SSL_CTX *context = SSL_CTX_new(TLS_method());
    SSL *session = context ? SSL_new(context) : NULL;
    const SSL_CIPHER *cipher = session ? SSL_CIPHER_find(session, (const uint8_t[]){0x13, 0x01}) : NULL;
    if (!cipher || !keys_open(&records->in, cipher, &secret, false) || !keys_open(&records->out, cipher, &secret, true))
        abort();
    SSL_free(session);
    SSL_CTX_free(context);
}

static void measure(size_t bytes)
{
    static uint8_t data[RECORD_BYTES], sealed[RECORD_BYTES + RECORD_OVERHEAD_BYTES],
        opened[RECORD_BYTES + RECORD_OVERHEAD_BYTES];
    struct record_layer *records = calloc(1, sizeof *records);
    if (!records)
        abort();
    open_keys(records);
    unsigned count = RUN_BYTES / (unsigned)(bytes + RECORD_COST_BYTES);
    uint64_t seal_ns = UINT64_MAX, open_ns = UINT64_MAX;
    for (unsigned run = 0; run < RUNS; run++) {
        size_t got, length = 0;
        uint64_t begin_ns = clock_mono_ns();
        for (unsigned i = 0; i < count; i++)
            length = records_seal(records, data, bytes, sealed);
        uint64_t ns = clock_mono_ns() - begin_ns;
        seal_ns = ns < seal_ns ? ns : seal_ns;
        begin_ns = clock_mono_ns();
        for (unsigned i = 0; i < count; i++) {
            /* rewinds the sequence number, so that the last record can be opened again */
            records->in.records = records->out.records - 1;
            if (records_unseal(records, sealed, length, opened, &got) != RECORD_DATA)
                abort();
        }
        ns = clock_mono_ns() - begin_ns;
        open_ns = ns < open_ns ? ns : open_ns;
    }
    printf("%6zu B  seal %5.0f ns  open %5.0f ns\n", bytes, (double)seal_ns / count, (double)open_ns / count);
    records_close(records);
}

int main(void)
{
    for (size_t bytes = 64; bytes <= RECORD_BYTES; bytes *= 16)
        measure(bytes);
    return 0;
}
