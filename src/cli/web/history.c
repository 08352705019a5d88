/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/history.h"

#include <math.h>
#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/text.h"
#include "base/time_units.h"

#define POINTS_MAX 360u
#define STARTUP_NS UINT64_C(120000000000) /* Time for a grid that is started together with `mcomp web` to come up. */
#define START_GAP_MS 10000u               /* Nodes that start within this interval share an event. */

void history_open(struct history *history)
{
    pthread_mutex_init(&history->lock, NULL);
}

void history_close(struct history *history)
{
    pthread_mutex_destroy(&history->lock);
}

static uint32_t slot_number(uint64_t now_ns)
{
    return (uint32_t)(now_ns / NS_PER_S / HISTORY_SLOT_S);
}

static void add_event_locked(struct history *history, const char *text, bool is_outage, uint64_t now_ns)
{
    struct history_event *event = &history->event[history->events++ % HISTORY_EVENTS];
    *event = (struct history_event){.from_ns = now_ns, .to_ns = now_ns, .is_outage = is_outage};
    text_show(event->text, sizeof event->text, text, strlen(text));
}

void history_add_event(struct history *history, const char *text)
{
    pthread_mutex_lock(&history->lock);
    add_event_locked(history, text, false, clock_mono_ns());
    pthread_mutex_unlock(&history->lock);
}

/** Returns the nodes' total operations per second, or NaN if the user may not see them. Writes a description of the
 *  nodes that are down to `outage`, or an empty string if all are up. */
static double summarize_nodes(const json_t *nodes, char outage[HISTORY_TEXT_BYTES])
{
    size_t down = 0, last = 0;
    double operations = 0;
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *node = json_array_get(nodes, i);
        const char *state = json_string_value(json_object_get(node, "state"));
        operations += json_number_value(json_object_get(node, "operations_per_s"));
        if (json_is_true(json_object_get(node, "partial")))
            operations = NAN;
        if (!state || strcmp(state, "up") != 0) {
            down++;
            last = i;
        }
    }
    outage[0] = '\0';
    if (down == 1)
        snprintf(outage, HISTORY_TEXT_BYTES, "node %zu down", last);
    else if (down)
        snprintf(outage, HISTORY_TEXT_BYTES, "%zu of %zu nodes down", down, json_array_size(nodes));
    return operations;
}

/** Describes the machines that are down in `outage`. Leaves it unchanged if there are none. */
static void summarize_machines(const json_t *machines, char outage[HISTORY_TEXT_BYTES])
{
    if (json_array_size(machines) < 2) /* The nodes' state says as much, and is newer. */
        return;
    for (size_t i = 0, down = 0; i < json_array_size(machines); i++) {
        const char *state, *host;
        if (json_unpack(json_array_get(machines, i), "{s:s, s:s}", "state", &state, "host", &host) != 0 ||
            strcmp(state, "down") != 0)
            continue;
        if (++down == 1)
            snprintf(outage, HISTORY_TEXT_BYTES, "machine %.64s down", host);
        else
            snprintf(outage, HISTORY_TEXT_BYTES, "%zu of %zu machines down", down, json_array_size(machines));
    }
}

/** Removes the outages that only show how the grid started. Call it when the grid is up for the first time. */
static void drop_startup_locked(struct history *history, uint64_t now_ns)
{
    uint64_t kept = 0;
    if (history->events > HISTORY_EVENTS || now_ns - history->first_sample_ns > STARTUP_NS)
        return;
    for (uint64_t i = 0; i < history->events; i++)
        if (!history->event[i].is_outage)
            history->event[kept++] = history->event[i];
    history->events = kept;
}

/** Describes a server that is down although its node is served, as after a failover. */
static void summarize_causes(const json_t *causes, char outage[HISTORY_TEXT_BYTES])
{
    for (size_t i = 0; i < json_array_size(causes) && !outage[0]; i++) {
        const char *kind, *text;
        if (json_unpack(json_array_get(causes, i), "{s:s, s:s}", "kind", &kind, "text", &text) == 0 &&
            strcmp(kind, "process_down") == 0)
            text_show(outage, HISTORY_TEXT_BYTES, text, strlen(text));
    }
}

/** Records a failover, and returns true if the node's server has started since the last sample. */
static bool update_server_locked(struct history *history, size_t node, const json_t *sample, uint64_t now_ns)
{
    const char *process = json_string_value(json_object_get(sample, "copy_process"));
    const struct history_server before = history->server[node],
                                now = {.process_id = (uint64_t)json_number_value(json_object_get(sample, "process_id")),
                                       .uptime_ms = (uint64_t)json_number_value(json_object_get(sample, "uptime_ms")),
                                       .is_second = process && strcmp(process, "second") == 0};
    if (now.uptime_ms == 0)
        return false;
    history->server[node] = now;
    if (before.uptime_ms == 0 || before.is_second == now.is_second)
        return before.uptime_ms == 0 || before.process_id != now.process_id || now.uptime_ms < before.uptime_ms;
    char text[HISTORY_TEXT_BYTES];
    snprintf(text, sizeof text, "node %zu failed %s process", node,
             now.is_second ? "over to its second" : "back to its home");
    add_event_locked(history, text, false, now_ns);
    return false;
}

/** Records failovers, and starts at the time that the uptime gives. They may predate `mcomp web`. */
static void add_server_events_locked(struct history *history, const json_t *nodes, uint64_t now_ns)
{
    const size_t count = MIN(json_array_size(nodes), GRID_NODES_MAX);
    bool has_started[GRID_NODES_MAX];
    char text[HISTORY_TEXT_BYTES];
    for (size_t node = 0; node < count; node++)
        has_started[node] = update_server_locked(history, node, json_array_get(nodes, node), now_ns);
    for (size_t node = 0; node < count; node++) {
        const uint64_t uptime_ms = history->server[node].uptime_ms;
        size_t together = 1;
        if (!has_started[node])
            continue;
        for (size_t other = node + 1; other < count; other++) {
            const uint64_t other_ms = history->server[other].uptime_ms;
            if (has_started[other] && other_ms < uptime_ms + START_GAP_MS && uptime_ms < other_ms + START_GAP_MS) {
                has_started[other] = false;
                together++;
            }
        }
        snprintf(text, sizeof text, together > 1 ? "%zu nodes started" : "node %zu started",
                 together > 1 ? together : node);
        add_event_locked(history, text, false, now_ns - uptime_ms * NS_PER_MS); /* ages are right even if this wraps */
    }
}

bool history_add_sample(struct history *history, const json_t *sample)
{
    char text[HISTORY_TEXT_BYTES];
    double operations = summarize_nodes(json_object_get(sample, "nodes"), text);
    if (!text[0])
        summarize_machines(json_object_get(json_object_get(sample, "grid"), "machines"), text);
    summarize_causes(json_object_get(json_object_get(json_object_get(sample, "grid"), "health"), "causes"), text);
    pthread_mutex_lock(&history->lock);
    uint64_t now_ns = clock_mono_ns();
    history->first_sample_ns = history->first_sample_ns ? history->first_sample_ns : now_ns;
    struct history_slot *slot = &history->slot[slot_number(now_ns) % HISTORY_SLOTS];
    if (slot->number != slot_number(now_ns))
        *slot = (struct history_slot){.number = slot_number(now_ns)};
    slot->samples++;
    slot->operations += (float)operations;

    bool is_open = history->outage && history->events - history->outage < HISTORY_EVENTS;
    struct history_event *outage = is_open ? &history->event[(history->outage - 1) % HISTORY_EVENTS] : NULL;
    bool has_changed = strcmp(text, outage ? outage->text : "") != 0;
    if (outage)
        outage->to_ns = now_ns;
    if (has_changed && text[0])
        add_event_locked(history, text, true, now_ns);
    if (has_changed)
        history->outage = text[0] ? history->events : 0;
    if (!text[0] && !history->has_been_up)
        drop_startup_locked(history, now_ns);
    history->has_been_up |= !text[0];
    add_server_events_locked(history, json_object_get(sample, "nodes"), now_ns);
    pthread_mutex_unlock(&history->lock);
    return has_changed;
}

/** Returns the mean of `count` slots that end `skip` slots before slot `newest`, or null if they have no samples. */
static json_t *mean_locked(const struct history *history, uint32_t newest, uint32_t skip, uint32_t count)
{
    double sum = 0, samples = 0;
    for (uint32_t age = skip; age < skip + count && age <= newest; age++) {
        const struct history_slot *slot = &history->slot[(newest - age) % HISTORY_SLOTS];
        if (slot->number == newest - age) {
            sum += slot->operations;
            samples += slot->samples;
        }
    }
    return samples > 0 && !isnan(sum) ? json_real(sum / samples) : json_null();
}

json_t *history_json(struct history *history, uint32_t seconds)
{
    uint32_t slots = MIN(seconds, HISTORY_SECONDS) / HISTORY_SLOT_S, step = slots / (POINTS_MAX + 1) + 1;
    json_t *activity = json_array(), *events = json_array();
    pthread_mutex_lock(&history->lock);
    uint64_t now_ns = clock_mono_ns();
    for (uint32_t skip = 0; skip < slots; skip += step)
        json_array_append_new(activity, mean_locked(history, slot_number(now_ns), skip, step));
    for (uint64_t n = history->events; n > 0 && history->events - n < HISTORY_EVENTS; n--) {
        const struct history_event *event = &history->event[(n - 1) % HISTORY_EVENTS];
        json_array_append_new(events, json_pack("{s:s, s:b, s:I, s:I}", "text", event->text, "outage", event->is_outage,
                                                "from_age_ms", (json_int_t)((now_ns - event->from_ns) / NS_PER_MS),
                                                "to_age_ms", (json_int_t)((now_ns - event->to_ns) / NS_PER_MS)));
    }
    pthread_mutex_unlock(&history->lock);
    uint64_t end_ms = ((uint64_t)slot_number(now_ns) + 1) * HISTORY_SLOT_S * 1000 - now_ns / NS_PER_MS;
    return json_pack("{s:I, s:I, s:o, s:o}", "end_ms", (json_int_t)end_ms, "step_ms",
                     (json_int_t)step * HISTORY_SLOT_S * 1000, "activity", activity, "events", events);
}
