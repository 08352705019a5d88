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

struct folder {
    char path[64], cert[96], key[96];
};

static void put(const char *path, const struct pem_buffer *pem)
{
    FILE *file = fopen(path, "w");
    assert_non_null(file);
    assert_int_equal(fwrite(pem->text, 1, pem->bytes, file), pem->bytes);
    assert_int_equal(fclose(file), 0);
}

/** Creates a CA that is valid for the given number of days. */
static void make_authority(struct folder *folder, uint32_t days)
{
    struct pem_buffer cert, key;
    snprintf(folder->path, sizeof folder->path, "/tmp/mcomp-test-issue-XXXXXX");
    assert_non_null(mkdtemp(folder->path));
    snprintf(folder->cert, sizeof folder->cert, "%s/ca.crt", folder->path);
    snprintf(folder->key, sizeof folder->key, "%s/ca.key", folder->path);
    assert_int_equal(issue_ca_certificate("g", days, &cert, &key, NULL), MCOMP_OK);
    put(folder->cert, &cert);
    put(folder->key, &key);
    pem_buffer_free(&cert);
    pem_buffer_free(&key);
}

static void expired_ca_can_only_renew_itself(void **state)
{
    (void)state;
    struct folder folder;
    struct issuer *issuer;
    struct pem_buffer cert, key;
    struct err err;
    const struct certificate_spec wish = {.identity = {.role = IDENTITY_USER, .grid = "g", .name = "ana"}, .days = 1};
    make_authority(&folder, 0);
    assert_int_equal(issuer_open(&issuer, folder.cert, folder.key, &err), MCOMP_OK);
    assert_int_equal(issue_certificate(issuer, &wish, &cert, &key, &err), MCOMP_FAILED_PRECONDITION);
    assert_int_equal(issue_renewal(issuer, folder.cert, 1, &cert, &err), MCOMP_OK);
    put(folder.cert, &cert);
    pem_buffer_free(&cert);
    issuer_close(issuer);
    assert_int_equal(issuer_open(&issuer, folder.cert, folder.key, &err), MCOMP_OK);
    assert_int_equal(issue_certificate(issuer, &wish, &cert, &key, &err), MCOMP_OK);
    pem_buffer_free(&cert);
    pem_buffer_free(&key);
    issuer_close(issuer);
    unlink(folder.cert);
    unlink(folder.key);
    rmdir(folder.path);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(expired_ca_can_only_renew_itself),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
