/* SPDX-License-Identifier: Apache-2.0 */
#include "faults/simulation/pairs.h"

int main(int argc, char **argv)
{
    return pairs_main(argc, argv);
}
