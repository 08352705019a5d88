/* SPDX-License-Identifier: Apache-2.0 */
/** Runs a fuzz target without libFuzzer: `replay_NAME DIRECTORY` passes it each file in the directory once. */
#include <dirent.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count);

#define BYTES_MAX ((size_t)1 << 20)

/* Copies the input to an allocation of the exact size, so that AddressSanitizer catches overreads. */
static int replay(const char *folder, const char *file)
{
    static uint8_t bytes[BYTES_MAX];
    char path[4096];
    snprintf(path, sizeof path, "%s/%s", folder, file);
    FILE *in = fopen(path, "rb");
    if (!in) {
        perror(path);
        return 1;
    }
    size_t count = fread(bytes, 1, sizeof bytes, in);
    int failed = ferror(in) || count == sizeof bytes;
    fclose(in);
    uint8_t *exact = malloc(count ? count : 1);
    if (failed || !exact) {
        fprintf(stderr, "%s: cannot be read, or has %zu bytes or more\n", path, sizeof bytes);
        free(exact);
        return 1;
    }
    memcpy(exact, bytes, count);
    printf("%s\n", path);
    fflush(stdout); /* after a crash, the last name printed is the failing input */
    LLVMFuzzerTestOneInput(exact, count);
    free(exact);
    return 0;
}

int main(int argc, char **argv)
{
    DIR *folder = argc == 2 ? opendir(argv[1]) : NULL;
    if (!folder) {
        fprintf(stderr, "usage: %s FOLDER\n", argv[0]);
        return 2;
    }
    int files = 0, failed = 0;
    for (const struct dirent *entry; (entry = readdir(folder));)
        if (entry->d_name[0] != '.') {
            files++;
            failed |= replay(argv[1], entry->d_name);
        }
    closedir(folder);
    return failed || files == 0;
}
