/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/top_screen.h"

#include <curses.h>
#include <inttypes.h>
#include <langinfo.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/units.h"
#include "cli/output/output.h"
#include "cli/output/screen.h"
#include "cli/snapshot/snapshot.h"

#define MACHINES_ROW 4
#define HISTORY_COLUMN 93
#define BAR_CELLS 24u

enum order { BY_NODE, BY_OPERATIONS, BY_BYTES, BY_LATENCY };

struct top {
    struct screen screen;
    struct sampler *sampler;
    uint64_t interval_ns;
    enum order order;
    uint32_t first; /* row that is shown first */
    int nodes_row;  /* where the table of nodes was drawn last */
    bool paused, utf8;
};

const char *top_rate_text(double bytes, char text[TOP_RATE_BYTES])
{
    char size[UNITS_TEXT_BYTES];
    snprintf(text, TOP_RATE_BYTES, "%s/s", units_format_bytes((uint64_t)bytes, size));
    return text;
}

const char *top_latency_text(const struct node_sample *sample, double percent, char text[UNITS_TEXT_BYTES])
{
    uint64_t latency_ns = mcomp_latency_percentile(&sample->latency, percent);
    return latency_ns ? units_format_duration(latency_ns, text) : "-";
}

static void running_text(const struct sampler *sampler, const Mcomp__Snapshot__V1__RoundStatus *status, char *text, size_t room)
{
    struct snapshot_estimate estimate = snapshot_estimate_of(status, config_total_bytes(sampler->config));
    char bar[BAR_CELLS + 1], left[UNITS_TEXT_BYTES], rate[TOP_RATE_BYTES];
    size_t full = estimate.total ? (size_t)((double)estimate.done / (double)estimate.total * BAR_CELLS) : 0;
    memset(bar, '#', full);
    memset(bar + full, '.', BAR_CELLS - full);
    bar[BAR_CELLS] = 0;
    snprintf(text, room, "snapshot: %s [%s] %s, %s left", snapshot_phase_name(status->phase), bar, top_rate_text((double)estimate.rate, rate),
             estimate.left_ns ? units_format_duration(estimate.left_ns, left) : "?");
}

void top_snapshot_text(const struct sampler *sampler, char *text, size_t room)
{
    const Mcomp__Snapshot__V1__RoundStatus *status = sampler->round ? sampler->round->round_status : NULL;
    if (!status && !sampler->config->node[0].snapshot_address.host[0]) {
        snprintf(text, room, "snapshot: no snapshot_address is known");
        return;
    }
    if (!status) {
        snprintf(text, room, "snapshot: %s", sampler->is_round_hidden ? "not shown: needs the right snapshots" : "no snapshot process answers");
        return;
    }
    if (status->phase != MCOMP__SNAPSHOT__V1__ROUND_STATUS__PHASE__PHASE_IDLE) {
        running_text(sampler, status, text, room);
        return;
    }
    const Mcomp__Snapshot__V1__Header *last = sampler->files ? sampler->files->round_status->newest : status->last;
    if (!last) {
        snprintf(text, room, "snapshot: none yet%s%s", status->last_error[0] ? ": " : "", status->last_error);
        return;
    }
    char ago[UNITS_TEXT_BYTES], pause[UNITS_TEXT_BYTES];
    uint64_t now_ns = clock_utc_ns(), cut_ns = last->cut_utc_ns, age_s = now_ns > cut_ns ? (now_ns - cut_ns) / 1000000000u : 0;
    snprintf(text, room, "snapshot: last one %s%s, writers paused for %s%s%s", age_s ? units_format_duration(age_s * 1000000000u, ago) : "just now",
             age_s ? " ago" : "",
             units_format_duration(last->longest_pause_ns, pause), status->last_error[0] ? "; failed since: " : "", status->last_error);
}

/* ---- drawing ---- */

/** The last operations a second, as high as the highest of the node. */
static void draw_history(const struct top *top, const struct node_sample *sample, int y, int x)
{
    static const char *const blocks[] = {" ", "▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"};
    static const char *const letters[] = {" ", ".", ".", ":", ":", "|", "|", "#", "#"};
    float highest = 1;
    for (uint32_t i = 0; i < sample->history_count; i++)
        highest = sample->history[i] > highest ? sample->history[i] : highest;
    int room = COLS - x;
    uint32_t shown = room > 0 ? (uint32_t)room : 0;
    shown = shown < sample->history_count ? shown : sample->history_count;
    for (uint32_t i = 0; i < shown; i++) {
        float value = sample->history[(sample->history_end + SAMPLER_HISTORY - shown + i) % SAMPLER_HISTORY];
        int step = value > 0 ? 1 + (int)(value / highest * 7) : 0;
        mvaddstr(y, x + (int)i, (top->utf8 ? blocks : letters)[step]);
    }
}

static void draw_node(const struct top *top, const struct node_sample *sample, const char *name, int y)
{
    char in[TOP_RATE_BYTES], out[TOP_RATE_BYTES], p50[UNITS_TEXT_BYTES], p99[UNITS_TEXT_BYTES], operations[OUTPUT_COUNT_BYTES], txns[OUTPUT_COUNT_BYTES];
    static const enum screen_tone tones[] = {SCREEN_GOOD, SCREEN_WARN, SCREEN_BAD, SCREEN_BAD};
    screen_put(y, 0, COLS, "%4s", name);
    char state[16];
    bool one = sample->state == NODE_UP && sample->copy.copies == 1;
    snprintf(state, sizeof state, sample->state == NODE_UP && sample->copy.copies ? "%s %" PRIu32 "/2" : "%s", node_state_name(sample->state),
             sample->copy.copies);
    attron(screen_colour(&top->screen, one ? SCREEN_WARN : tones[sample->state]));
    screen_put(y, 6, COLS, "%-11s", state);
    attroff(screen_colour(&top->screen, one ? SCREEN_WARN : tones[sample->state]));
    if (sample->state > NODE_RESTORING && sample != &top->sampler->all) {
        screen_put(y, 18, COLS - 18, "%s", sample->error.text);
        return;
    }
    if (sample->is_hidden) {
        screen_put(y, 18, COLS - 18, "not shown: needs the right monitor");
        return;
    }
    screen_put(y, 18, COLS, "%8s %12s %12s %8s %8s %6" PRIu32 " %8s %4" PRIu32, output_count((uint64_t)sample->operations, operations),
               top_rate_text(sample->bytes_in, in), top_rate_text(sample->bytes_out, out),
               top_latency_text(sample, 50, p50), top_latency_text(sample, 99, p99), sample->status.connections,
               output_count((uint64_t)sample->transactions, txns), sample->status.prepared);
    draw_history(top, sample, y, HISTORY_COLUMN);
}

static double key_of(const struct node_sample *sample, enum order order)
{
    switch (order) {
    case BY_OPERATIONS:
        return sample->operations;
    case BY_BYTES:
        return sample->bytes_in + sample->bytes_out;
    case BY_LATENCY:
        return (double)mcomp_latency_percentile(&sample->latency, 99);
    default:
        return -(double)sample->node;
    }
}

/** The nodes in the order that the user wants, the highest first; insertion, since there are 256 at most and the order hardly changes. */
static void sort(const struct top *top, const struct node_sample **sorted)
{
    for (uint32_t i = 0; i < top->sampler->count; i++) {
        const struct node_sample *sample = &top->sampler->nodes[i];
        uint32_t at = i;
        for (; at > 0 && key_of(sorted[at - 1], top->order) < key_of(sample, top->order); at--)
            sorted[at] = sorted[at - 1];
        sorted[at] = sample;
    }
}

/** Returns a string member of a JSON object, or "". */
static const char *text_of(const json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));
    return text ? text : "";
}

/** Formats a member that is a number of bytes, or null. */
static const char *bytes_of(const json_t *object, const char *key, char text[UNITS_TEXT_BYTES])
{
    const json_t *bytes = json_object_get(object, key);
    return json_is_number(bytes) ? units_format_bytes((uint64_t)json_number_value(bytes), text) : "-";
}

/** Formats a member that is an array of node numbers. */
static const char *nodes_of(const json_t *object, const char *key, char text[UNITS_TEXT_BYTES])
{
    const json_t *nodes = json_object_get(object, key);
    size_t used = 0;
    for (size_t i = 0; i < json_array_size(nodes) && used < UNITS_TEXT_BYTES; i++)
        used += (size_t)snprintf(text + used, UNITS_TEXT_BYTES - used, "%s%d", i ? "," : "", (int)json_integer_value(json_array_get(nodes, i)));
    return used ? text : "-";
}

/** Returns the colour for the state of a machine or of the grid's health. */
static enum screen_tone tone_of(const json_t *object)
{
    const char *state = text_of(object, "state");
    if (strcmp(state, "up") == 0 || strcmp(state, "healthy") == 0)
        return text_of(object, "problem")[0] ? SCREEN_WARN : SCREEN_GOOD;
    return strcmp(state, "down") == 0 || strcmp(state, "degraded") == 0 ? SCREEN_BAD : SCREEN_WARN;
}

static void draw_machine(const struct top *top, const json_t *machine, int host_width, int y)
{
    char text[5][UNITS_TEXT_BYTES];
    screen_put(y, 0, COLS, "%-*s  %-9s %-7s %-7s %10s %10s %10s  %-8s %s", host_width, text_of(machine, "host"), "", nodes_of(machine, "serves", text[0]),
               nodes_of(machine, "copies", text[1]), bytes_of(machine, "memory_used_bytes", text[2]), bytes_of(machine, "memory_free_bytes", text[3]),
               bytes_of(machine, "disk_free_bytes", text[4]), text_of(machine, "version"), text_of(machine, "problem"));
    attron(screen_colour(&top->screen, tone_of(machine)));
    screen_put(y, host_width + 2, COLS, "%s", text_of(machine, "state"));
    attroff(screen_colour(&top->screen, tone_of(machine)));
}

/** Draws the health, and as many machines as fit into a quarter of the screen, troubled ones first. Returns the next free row. */
static int draw_view(const struct top *top)
{
    const json_t *health = json_object_get(top->sampler->view, "health"), *machines = json_object_get(top->sampler->view, "machines"), *machine;
    int y = MACHINES_ROW, host_width = sizeof "MACHINE" - 1;
    size_t i, omitted = 0;
    attron(screen_colour(&top->screen, tone_of(health)));
    screen_put(1, 0, COLS, "%s", health ? text_of(health, "text") : "Checking the machines.");
    attroff(screen_colour(&top->screen, tone_of(health)));
    json_array_foreach (machines, i, machine)
        host_width = MAX(host_width, (int)strlen(text_of(machine, "host")));
    attron(A_BOLD);
    screen_put(y++, 0, COLS, "%-*s  STATE     SERVES  COPIES        USED       FREE  DISK FREE  VERSION", host_width, "MACHINE");
    attroff(A_BOLD);
    for (int is_good = 0; is_good <= 1; is_good++) {
        json_array_foreach (machines, i, machine) {
            if ((tone_of(machine) == SCREEN_GOOD) != is_good)
                continue;
            if (y <= MACHINES_ROW + LINES / 4)
                draw_machine(top, machine, host_width, y++);
            else
                omitted++;
        }
    }
    if (omitted)
        screen_put(y++, 0, COLS, "and %zu more: see 'mcomp machine list'", omitted);
    return y + 1;
}

static void draw(struct top *top)
{
    const struct node_sample *sorted[GRID_NODES_MAX];
    const struct sampler *sampler = top->sampler;
    char text[512], interval[UNITS_TEXT_BYTES], name[16];
    uint32_t up = 0;
    for (uint32_t i = 0; i < sampler->count; i++)
        up += sampler->nodes[i].state == NODE_UP;
    erase();
    attron(screen_colour(&top->screen, SCREEN_HEAD));
    mvhline(0, 0, ' ', COLS);
    screen_put(0, 0, COLS, "mcomp top  grid %s  %" PRIu32 " of %" PRIu32 " nodes up  every %s%s", mcomp_name(sampler->grid), up, sampler->count,
               units_format_duration(top->interval_ns, interval), top->paused ? "  PAUSED" : "");
    attroff(screen_colour(&top->screen, SCREEN_HEAD));
    top_snapshot_text(sampler, text, sizeof text);
    screen_put(2, 0, COLS, "%s", text);
    int y = draw_view(top);
    if (y != top->nodes_row) /* Repaint, since not all terminals can scroll a part of the screen. */
        clearok(stdscr, TRUE);
    top->nodes_row = y;
    attron(A_BOLD);
    screen_put(y++, 0, COLS, "NODE  STATE          OPS/S         IN/S        OUT/S      P50      P99  CONNS    TXN/S PREP  HISTORY OF OPS/S");
    attroff(A_BOLD);
    draw_node(top, &sampler->all, "all", y++);
    sort(top, sorted);
    for (uint32_t i = top->first; i < sampler->count && y < LINES - 1; i++) {
        snprintf(name, sizeof name, "%" PRIu32, sorted[i]->node);
        draw_node(top, sorted[i], name, y++);
    }
    attron(screen_colour(&top->screen, SCREEN_HEAD));
    mvhline(LINES - 1, 0, ' ', COLS);
    screen_put_keys("sort by: n node  o ops  b bytes  l latency  p pause  + - interval  arrows scroll");
    attroff(screen_colour(&top->screen, SCREEN_HEAD));
    refresh();
}

/* ---- keys ---- */

/** false: leave. */
static bool take_key(struct top *top)
{
    switch (top->screen.key) {
    case 'q':
    case 27:
        return false;
    case 'n':
    case 'o':
    case 'b':
    case 'l':
        top->order = top->screen.key == 'n' ? BY_NODE : top->screen.key == 'o' ? BY_OPERATIONS : top->screen.key == 'b' ? BY_BYTES : BY_LATENCY;
        break;
    case 'p':
    case ' ':
        top->paused = !top->paused;
        break;
    case '+':
    case '=':
        top->interval_ns = top->interval_ns < UINT64_C(60000000000) ? top->interval_ns * 2 : top->interval_ns;
        break;
    case '-':
        top->interval_ns = top->interval_ns > UINT64_C(200000000) ? top->interval_ns / 2 : top->interval_ns;
        break;
    case KEY_DOWN:
        top->first += top->first + 1 < top->sampler->count;
        break;
    case KEY_UP:
        top->first -= top->first > 0;
        break;
    default:
        break;
    }
    return true;
}

/** Until it is time for the next look. false: the user leaves. */
static bool wait_for_look(struct top *top)
{
    for (;;) {
        draw(top);
        uint64_t now_ns = clock_mono_ns(), next_ns = top->sampler->looked_ns + top->interval_ns;
        int left_ms = top->paused ? -1 : next_ns > now_ns ? (int)((next_ns - now_ns) / 1000000u) + 1 : 0;
        enum screen_event event = screen_wait(&top->screen, -1, left_ms);
        if (event == SCREEN_END || (event == SCREEN_KEY && !take_key(top)))
            return false;
        if (event == SCREEN_TIME)
            return true;
    }
}

enum cli_exit top_screen(const struct cli *cli, struct sampler *sampler, uint64_t interval_ns, uint64_t count)
{
    struct top top = {.sampler = sampler, .interval_ns = interval_ns};
    struct err err;
    if (screen_open(&top.screen, cli, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    top.utf8 = strcmp(nl_langinfo(CODESET), "UTF-8") == 0;
    uint64_t looks = 0;
    do
        sampler_look(sampler);
    while (++looks != count && wait_for_look(&top));
    screen_close(&top.screen);
    return screen_exit(&top.screen);
}
