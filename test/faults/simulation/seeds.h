/* SPDX-License-Identifier: Apache-2.0 */
/** Driver for simulations that run many seeds in sequence and support injected bugs. */
#ifndef SIMULATION_SEEDS_H
#define SIMULATION_SEEDS_H

#include <stdint.h>
#include <stdio.h>

/** The result of a run, also used as the exit status. */
enum verdict { VERDICT_SOUND = 0, VERDICT_WRONG = 3, VERDICT_STUCK = 4 };

struct mistake {
    const char *name, *text;
    enum verdict verdict; /* the verdict that the bug must produce */
};

struct simulation {
    const char *name, *about;       /* `about` holds the lines of the usage text */
    uint64_t seeds;                 /* default number of seeds */
    const struct mistake *mistakes; /* numbered from 1; terminated by an entry without a name */
    /** Runs one seed. `mistake` is the bug to inject, or 0. `finding` receives a static string. */
    enum verdict (*run)(uint64_t seed, uint32_t mistake, FILE *trace, const char **finding);
    /** Prints the totals for all seeds and frees everything. */
    void (*end)(uint64_t seeds);
};

int simulation_main(int argc, char **argv, const struct simulation *simulation);

#endif
