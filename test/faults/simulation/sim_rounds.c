/* SPDX-License-Identifier: Apache-2.0 */
#include "faults/simulation/world.h"

int main(int argc, char **argv)
{
    return grid_main(argc, argv, "sim_rounds", false, 3000);
}
