/* SPDX-License-Identifier: Apache-2.0 */
/** Programs that run many seeds, one after the other, and know mistakes that can be built in. */
#ifndef SIMULATION_SEEDS_H
#define SIMULATION_SEEDS_H

#include <stdint.h>
#include <stdio.h>

/** Also the exit status. */
enum verdict { VERDICT_SOUND = 0, VERDICT_WRONG = 3, VERDICT_STUCK = 4 };

struct mistake {
    const char *name, *text;
    enum verdict verdict; /* how it shows */
};

struct simulation {
    const char *name, *about; /* about: lines for the usage */
    uint64_t seeds;           /* by default */
    const struct mistake *mistakes; /* by number from 1 on; the last one has no name */
    /** mistake: 0 none. finding: static text. */
    enum verdict (*run)(uint64_t seed, uint32_t mistake, FILE *trace, const char **finding);
    /** Print what happened in all of these seeds, and free everything. */
    void (*end)(uint64_t seeds);
};

int simulation_main(int argc, char **argv, const struct simulation *simulation);

#endif
