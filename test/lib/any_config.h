/* SPDX-License-Identifier: Apache-2.0 */
/** Invariants of the mcomp.cfg parser that hold for arbitrary input. */
#ifndef TEST_LIB_ANY_CONFIG_H
#define TEST_LIB_ANY_CONFIG_H

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "config/config.h"

#define ANY_CONFIG_NAME "etc/mcomp.cfg"

static void check_endpoint(const struct config_endpoint *endpoint)
{
    MC_ASSERT(endpoint->host[0] && endpoint->port > 0);
    const char *colon = strrchr(endpoint->text, ':');
    MC_ASSERT(colon && strtoul(colon + 1, NULL, 10) == endpoint->port);
}

/** Checks the guarantees of config.h for the settings that servers and clients share. */
static void check_common(const struct config *config)
{
    MC_ASSERT(config->grid[0] && config->grid[0] != '.' && !strchr(config->grid, '/'));
    MC_ASSERT(config->segment_size > 0 && config->segment_size % PAGE_BYTES == 0);
    MC_ASSERT(config->nodes >= 1 && config->nodes <= GRID_NODES_MAX);
    MC_ASSERT(config->segment_size <= (uint64_t)INT64_MAX / config_listed_nodes(config));
    for (uint32_t i = 0; i < config_listed_nodes(config); i++) {
        check_endpoint(&config->node[i].address);
        if (config->node[i].snapshot_address.host[0])
            check_endpoint(&config->node[i].snapshot_address);
        for (uint32_t j = 0; j < i; j++)
            MC_ASSERT(strcmp(config->node[i].address.text, config->node[j].address.text) != 0);
    }
    MC_ASSERT(config->server.max_message >= MESSAGE_BYTES_MIN && config->server.max_message <= config->segment_size);
    MC_ASSERT(config->server.io_threads <= 64 && config->server.workers >= 1 && config->server.max_connections >= 1);
    MC_ASSERT(config->server.stall_timeout_ns > 0 && config->snapshot.directory[0] && config->snapshot.keep >= 1 &&
              config->state[0] == '/');
}

static void check_ranges(const struct config *config, const struct config_ranges *ranges)
{
    for (size_t i = 0; i < ranges->count; i++) {
        MC_ASSERT(ranges->item[i].from < ranges->item[i].to &&
                  ranges->item[i].to <= config->segment_size * config_listed_nodes(config));
        MC_ASSERT(i == 0 || ranges->item[i].from > ranges->item[i - 1].to);
    }
}

static void check_users(const struct config *config)
{
    MC_ASSERT(config->security.on || config->users == 0);
    for (size_t i = 0; i < config->users; i++) {
        MC_ASSERT(config->user[i].name[0] && config_user_find(config, config->user[i].name) == &config->user[i]);
        check_ranges(config, &config->user[i].read);
        check_ranges(config, &config->user[i].write);
    }
}

/** Checks that the client's parser accepts every file that the server's accepts, with the same result. */
static void check_client(const struct config *config, const uint8_t *bytes, size_t count)
{
    struct config client;
    struct err err = {0};
    enum mcomp_status status = config_parse_client(&client, ANY_CONFIG_NAME, (const char *)bytes, count, &err);
    MC_ASSERT(status == MCOMP_OK || status == MCOMP_INVALID_ARGUMENT);
    if (status == MCOMP_OK)
        check_common(&client);
    if (config->nodes > 0) {
        MC_ASSERT(status == MCOMP_OK && client.nodes == config->nodes && client.segment_size == config->segment_size);
        MC_ASSERT(client.security.on == config->security.on && strcmp(client.security.ca, config->security.ca) == 0);
        MC_ASSERT(strcmp(client.grid, config->grid) == 0 && client.server.max_message == config->server.max_message);
        MC_ASSERT(memcmp(client.node, config->node, config_listed_nodes(config) * sizeof *config->node) == 0);
    }
    config_free(&client);
}

/** Parses arbitrary bytes. Checks that an accepted file meets the guarantees of config.h, and that a rejected one gets
 *  a message with its location. Returns true if the file is accepted. */
static bool check_any_config(const uint8_t *bytes, size_t count)
{
    struct config config;
    struct err err = {0};
    char *output = NULL;
    size_t output_bytes = 0;
    FILE *out = open_memstream(&output, &output_bytes);
    MC_ASSERT(out);
    enum mcomp_status status = config_parse(&config, ANY_CONFIG_NAME, (const char *)bytes, count, out, &err);
    if (status == MCOMP_OK) {
        check_common(&config);
        MC_ASSERT(config.server.max_buffers >= config.server.max_message + FRAME_OVERHEAD_BYTES);
        check_users(&config);
        MC_ASSERT(ftell(out) == 0);
        config_print(&config, out);
    }
    check_client(&config, bytes, count);
    fclose(out);
    MC_ASSERT(output_bytes > 0);
    if (status != MCOMP_OK) {
        MC_ASSERT(status == MCOMP_INVALID_ARGUMENT && err.code == status && !config.node);
        MC_ASSERT(strncmp(output, ANY_CONFIG_NAME ":", strlen(ANY_CONFIG_NAME) + 1) == 0 &&
                  strncmp(err.text, output, 20) == 0);
    }
    free(output);
    config_free(&config);
    return status == MCOMP_OK;
}

#endif
