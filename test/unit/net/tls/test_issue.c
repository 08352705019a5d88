/* SPDX-License-Identifier: Apache-2.0 */
/* Tests an expired CA, which 'mcomp cert' cannot create. Other cases are in test/cli/test_cert.py. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

#include "net/tls/issue.h"

struct ca_files {
    char path[64], cert[96], key[96];
};

static void write_pem(const char *path, const struct pem_buffer *pem)
{
    FILE *file = fopen(path, "w");
    assert_non_null(file);
    assert_int_equal(fwrite(pem->text, 1, pem->bytes, file), pem->bytes);
    assert_int_equal(fclose(file), 0);
}

/** Creates a CA that is valid for the given number of days. */
static void create_authority(struct ca_files *ca, uint32_t days)
{
    struct pem_buffer cert, key;
    snprintf(ca->path, sizeof ca->path, "/tmp/mcomp-test-issue-XXXXXX");
    assert_non_null(mkdtemp(ca->path));
    snprintf(ca->cert, sizeof ca->cert, "%s/ca.crt", ca->path);
    snprintf(ca->key, sizeof ca->key, "%s/ca.key", ca->path);
    assert_int_equal(issue_ca_certificate("g", days, &cert, &key, NULL), MCOMP_OK);
    write_pem(ca->cert, &cert);
    write_pem(ca->key, &key);
    pem_buffer_free(&cert);
    pem_buffer_free(&key);
}

static void expired_ca_can_only_renew_itself(void **state)
{
    (void)state;
    struct ca_files ca;
    struct issuer *issuer;
    struct pem_buffer cert, key;
    struct err err;
    const struct certificate_spec spec = {.identity = {.role = IDENTITY_USER, .grid = "g", .name = "ana"}, .days = 1};
    create_authority(&ca, 0);
    assert_int_equal(issuer_open(&issuer, ca.cert, ca.key, &err), MCOMP_OK);
    assert_int_equal(issue_certificate(issuer, &spec, &cert, &key, &err), MCOMP_FAILED_PRECONDITION);
    assert_int_equal(issue_renewal(issuer, ca.cert, 1, false, &cert, &err), MCOMP_OK);
    write_pem(ca.cert, &cert);
    pem_buffer_free(&cert);
    issuer_close(issuer);
    assert_int_equal(issuer_open(&issuer, ca.cert, ca.key, &err), MCOMP_OK);
    assert_int_equal(issue_certificate(issuer, &spec, &cert, &key, &err), MCOMP_OK);
    pem_buffer_free(&cert);
    pem_buffer_free(&key);
    issuer_close(issuer);
    unlink(ca.cert);
    unlink(ca.key);
    rmdir(ca.path);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(expired_ca_can_only_renew_itself),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
