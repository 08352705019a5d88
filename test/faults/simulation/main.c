/* SPDX-License-Identifier: Apache-2.0 */
/** What all simulations have in common: options, seeds, and how a finding is shown. */
#include <errno.h>
#include <getopt.h>
#include <inttypes.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

#include "faults/simulation/seeds.h"

#define TRACE_LINES_SHOWN 250u

static const char usage[] =
    "usage: %s [--seeds N] [--first SEED] [--seed SEED [--trace]] [--break NAME [--caught]] [--list]\n"
    "\n"
    "%sPrints the seed and a trace of the first failure.\n"
    "\n"
    "  --seeds N      how many seeds; default %" PRIu64 " times $MCOMP_TEST_SCALE (0 to 1)\n"
    "  --first SEED   where to begin; default 1\n"
    "  --seed SEED    this one only\n"
    "  --trace        print all of its trace\n"
    "  --break NAME   with a mistake built in\n"
    "  --caught       succeed if a seed finds the mistake, and finds what it should\n"
    "  --list         print the mistakes\n"
    "\n"
    "Exit status: 0 sound, 2 usage, 3 a wrong state, 4 no progress; with --caught 0 found, 1 not.\n";

struct options {
    uint64_t first, seeds;
    bool trace, caught;
    uint32_t mistake; /* 0: none */
};

/** The same seed again, and the last lines of what happened. */
static void show_failure(const struct simulation *simulation, const struct options *options, uint64_t seed)
{
    char *text = NULL;
    size_t bytes = 0;
    const char *finding = "";
    enum verdict verdict = VERDICT_SOUND;
    FILE *trace = open_memstream(&text, &bytes);
    if (trace) {
        verdict = simulation->run(seed, options->mistake, trace, &finding);
        fclose(trace);
        size_t from = bytes;
        for (unsigned lines = 0; from > 0 && lines <= TRACE_LINES_SHOWN; from--)
            lines += text[from - 1] == '\n';
        fputs(text + (from > 0 ? from + 1 : 0), stdout);
        free(text);
    }
    printf("seed %" PRIu64 ": %s: %s\n", seed, verdict == VERDICT_WRONG ? "wrong" : "stuck", finding);
    printf("again: %s --seed %" PRIu64 " --trace", simulation->name, seed);
    if (options->mistake != 0)
        printf(" --break %s", simulation->mistakes[options->mistake - 1].name);
    printf("\n");
}

static int run(const struct simulation *simulation, const struct options *options)
{
    int status = VERDICT_SOUND, wanted = options->caught ? (int)simulation->mistakes[options->mistake - 1].verdict : VERDICT_SOUND;
    uint64_t seeds = 0;
    const char *finding = "";
    while (seeds < options->seeds && (options->caught ? status != wanted : status == VERDICT_SOUND)) {
        status = (int)simulation->run(options->first + seeds, options->mistake, options->trace ? stdout : NULL, &finding);
        seeds++;
    }
    if (options->caught) {
        bool found = status == wanted;
        printf("%s: %s after %" PRIu64 " seeds: %s\n", simulation->mistakes[options->mistake - 1].name, found ? "found" : "not found", seeds, finding);
        status = found ? 0 : 1;
    } else if (status != VERDICT_SOUND) {
        show_failure(simulation, options, options->first + seeds - 1);
    }
    simulation->end(seeds);
    return status;
}

static bool parse_number(const char *text, uint64_t *value)
{
    char *end;
    errno = 0;
    *value = strtoull(text, &end, 10);
    return errno == 0 && end != text && *end == '\0' && text[0] != '-';
}

static bool parse_mistake(const struct simulation *simulation, const char *text, uint32_t *mistake)
{
    for (uint32_t i = 0; simulation->mistakes[i].name; i++)
        if (strcmp(simulation->mistakes[i].name, text) == 0) {
            *mistake = i + 1;
            return true;
        }
    return false;
}

static uint64_t scaled(uint64_t most)
{
    const char *scale = getenv("MCOMP_TEST_SCALE");
    double seeds = (double)most * (scale ? strtod(scale, NULL) : 1);
    return seeds >= 50 && seeds <= (double)most ? (uint64_t)seeds : 50;
}

static int show_usage(const struct simulation *simulation)
{
    fprintf(stderr, usage, simulation->name, simulation->about, simulation->seeds);
    return 2;
}

static void list_mistakes(const struct simulation *simulation)
{
    for (const struct mistake *mistake = simulation->mistakes; mistake->name; mistake++)
        printf("%-19s %s: %s\n", mistake->name, mistake->verdict == VERDICT_WRONG ? "wrong" : "stuck", mistake->text);
}

int simulation_main(int argc, char **argv, const struct simulation *simulation)
{
    static const struct option long_options[] = {
        {"seeds", required_argument, NULL, 'n'}, {"first", required_argument, NULL, 'f'}, {"seed", required_argument, NULL, 's'},
        {"trace", no_argument, NULL, 't'},       {"break", required_argument, NULL, 'b'}, {"caught", no_argument, NULL, 'c'},
        {"list", no_argument, NULL, 'l'},        {NULL, 0, NULL, 0},
    };
    struct options options = {.first = 1, .seeds = scaled(simulation->seeds)};
    int option;
    while ((option = getopt_long(argc, argv, "", long_options, NULL)) != -1) {
        bool good = true;
        switch (option) {
        case 'n': good = parse_number(optarg, &options.seeds); break;
        case 'f': good = parse_number(optarg, &options.first); break;
        case 's':
            good = parse_number(optarg, &options.first);
            options.seeds = 1;
            break;
        case 't': options.trace = true; break;
        case 'c': options.caught = true; break;
        case 'b': good = parse_mistake(simulation, optarg, &options.mistake); break;
        case 'l':
            list_mistakes(simulation);
            return 0;
        default: good = false;
        }
        if (!good)
            return show_usage(simulation);
    }
    if (optind < argc || (options.caught && options.mistake == 0))
        return show_usage(simulation);
    return run(simulation, &options);
}
