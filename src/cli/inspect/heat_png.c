/* SPDX-License-Identifier: Apache-2.0 */
/** A map as a picture. Text is drawn with letters of our own, so that no font has to be there. */
#include <inttypes.h>
#include <png.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/units.h"
#include "cli/data/local_file.h"
#include "cli/inspect/heat.h"
#include "cli/output/letters.h"
#include "cli/output/out.h"

#define COLUMNS 128u  /* cells in a row */
#define CELL 7u       /* pixels, a border of one included */
#define LEFT 150u     /* for addresses */
#define TOP 64u
#define RIGHT 230u    /* for the legend */
#define NAME_LETTERS 34u /* of a region; longer names are cut */
#define NAMES_ROW 10u
#define NODE_GAP 26u  /* above the cells of each node, for its name */
#define ROW_LABEL 8u  /* rows from one address to the next */
#define LEGEND_ROW 18u

struct picture {
    uint32_t width, height;
    uint8_t *pixels; /* owned; three bytes each: red, green, blue */
};

static const uint32_t white = 0xffffff, ink = 0x202428, quiet = 0x8a9099, line = 0xc8ccd2, never = 0xe9ebee, unknown = 0xf3d9e4, border = 0x1769c4;

/** From cold to hot: the colours of "inferno" by S. van der Walt and N. Smith (matplotlib, CC0), which stay in order for those who see no colours. */
static const uint32_t scale[HEAT_STEPS] = {0x1b0c41, 0x2f0a5b, 0x4a0c6b, 0x61136e, 0x781c6d, 0x8f2469, 0xa52c60, 0xbb3754,
                                           0xcf4446, 0xe05536, 0xed6925, 0xf78212, 0xfb9b06, 0xfbb61a, 0xf7d13d, 0xf3e55d};

static uint32_t colour_of(uint8_t heat)
{
    return heat == HEAT_NEVER ? never : heat == HEAT_UNKNOWN ? unknown : scale[heat];
}

static void fill(struct picture *picture, uint32_t x, uint32_t y, uint32_t width, uint32_t height, uint32_t colour)
{
    for (uint32_t row = y; row < y + height && row < picture->height; row++)
        for (uint32_t column = x; column < x + width && column < picture->width; column++) {
            uint8_t *pixel = picture->pixels + ((size_t)row * picture->width + column) * 3;
            pixel[0] = (uint8_t)(colour >> 16);
            pixel[1] = (uint8_t)(colour >> 8);
            pixel[2] = (uint8_t)colour;
        }
}

/** Each dot of a letter is size by size pixels. */
static void write_text(struct picture *picture, uint32_t x, uint32_t y, uint32_t size, uint32_t colour, const char *text)
{
    for (; *text; text++, x += (LETTER_COLUMNS + 1) * size)
        for (uint32_t column = 0; column < LETTER_COLUMNS; column++)
            for (uint32_t row = 0; row < LETTER_ROWS; row++)
                if (letter_dot(*text, column, row))
                    fill(picture, x + column * size, y + row * size, size, size, colour);
}

static uint32_t rows_of(const struct heat_part *part)
{
    return (part->count - 1) / COLUMNS + 1;
}

static void draw_part(struct picture *picture, const struct heat *heat, const struct heat_part *part, enum heat_by by, uint32_t y)
{
    char text[ERR_TEXT_BYTES];
    const char *reason = part->error.status == MCOMP_PERMISSION_DENIED ? ": no right to read" : ": did not answer";
    snprintf(text, sizeof text, "node %" PRIu32 "%s", part->node, part->known ? "" : reason);
    fill(picture, LEFT, y + NODE_GAP - 5, COLUMNS * CELL, 1, ink);
    write_text(picture, LEFT, y + 4, 2, ink, text);
    y += NODE_GAP;
    for (uint32_t i = 0; i < part->count; i++)
        fill(picture, LEFT + i % COLUMNS * CELL, y + i / COLUMNS * CELL, CELL - 1, CELL - 1, colour_of(heat_of(heat, part->first + i, by)));
    for (uint32_t row = 0; row < rows_of(part); row += ROW_LABEL) {
        snprintf(text, sizeof text, "0x%08" PRIx64, part->address + (uint64_t)row * COLUMNS * heat->cell_bytes);
        write_text(picture, LEFT - 12 - (uint32_t)strlen(text) * 12, y + row * CELL, 2, quiet, text);
        fill(picture, LEFT - 8, y + row * CELL + 3, 6, 1, line);
    }
}

/** A line around the cells of a region, which may begin and end in the middle of rows. */
static void draw_border(struct picture *picture, const struct heat_part *part, const struct heat_span *span, uint32_t top)
{
    for (uint32_t cell = span->first; cell <= span->last && cell < part->count; cell++) {
        uint32_t x = LEFT + cell % COLUMNS * CELL, y = top + cell / COLUMNS * CELL;
        if (cell == span->first && span->begins)
            fill(picture, x - 1, y - 1, 1, CELL + 1, border);
        if (cell == span->last && span->ends)
            fill(picture, x + CELL - 1, y - 1, 1, CELL + 1, border);
        if (span->begins && cell < span->first + COLUMNS)
            fill(picture, x - 1, y - 1, CELL + 1, 1, border);
        if (span->ends && cell + COLUMNS > span->last)
            fill(picture, x - 1, y + CELL - 1, CELL + 1, 1, border);
    }
}

/** Borders and names of the regions in a part; the names stand beside the rows in which regions begin, or below one another if there is no room. *free is where
 *  the next name may stand. */
static void draw_regions(struct picture *picture, const struct heat *heat, const struct heat_part *part, uint32_t top, uint32_t *free_y)
{
    const uint32_t x = LEFT + COLUMNS * CELL;
    for (size_t i = 0; i < heat->region_count; i++) {
        struct heat_span span;
        if (!heat_region_cells(heat, part, &heat->regions[i], &span))
            continue;
        draw_border(picture, part, &span, top);
        if (!span.begins)
            continue;
        uint32_t row = top + span.first / COLUMNS * CELL, y = row > *free_y ? row : *free_y;
        const char *name = heat->regions[i].name;
        char text[NAME_LETTERS + 1];
        snprintf(text, sizeof text, "%.*s%s", strlen(name) > NAME_LETTERS ? (int)NAME_LETTERS - 2 : (int)NAME_LETTERS, name,
                 strlen(name) > NAME_LETTERS ? ".." : "");
        fill(picture, x + 3, row + 3, 5, 1, border);
        fill(picture, x + 8, row + 3, 1, y - row + 1, border);
        fill(picture, x + 8, y + 3, 5, 1, border);
        write_text(picture, x + 16, y, 1, ink, text);
        *free_y = y + NAMES_ROW;
    }
}

/** What the names need between the cells and the legend. */
static uint32_t names_width(const struct heat *heat)
{
    size_t longest = 0;
    for (size_t i = 0; i < heat->region_count; i++)
        longest = strlen(heat->regions[i].name) > longest ? strlen(heat->regions[i].name) : longest;
    return longest == 0 ? 0 : (uint32_t)(longest < NAME_LETTERS ? longest : NAME_LETTERS) * (LETTER_COLUMNS + 1) + 16;
}

static void draw_legend(struct picture *picture, const struct heat *heat, enum heat_by by)
{
    static const char *const titles[] = {[HEAT_BY_TIME] = "LAST WRITTEN", [HEAT_BY_WRITES] = "WRITTEN HOW OFTEN", [HEAT_BY_CHANGED] = "SINCE SNAPSHOT"};
    uint32_t x = LEFT + COLUMNS * CELL + names_width(heat) + 24, y = TOP + NODE_GAP;
    char text[HEAT_LABEL_BYTES];
    write_text(picture, x, y - 20, 1, ink, titles[by]);
    for (unsigned step = HEAT_STEPS; step-- > 0; y += LEGEND_ROW) {
        fill(picture, x, y, 14, 14, scale[step]);
        write_text(picture, x + 22, y + 4, 1, ink, heat_label(heat, step, by, text));
    }
    fill(picture, x, y + 6, 14, 14, never);
    write_text(picture, x + 22, y + 10, 1, ink, by == HEAT_BY_CHANGED ? "as in the snapshot" : "never written");
    fill(picture, x, y + 6 + LEGEND_ROW, 14, 14, unknown);
    write_text(picture, x + 22, y + 10 + LEGEND_ROW, 1, ink, "not known");
}

static void draw(struct picture *picture, const struct heat *heat, enum heat_by by, const char *grid_name)
{
    char text[ERR_TEXT_BYTES], all[UNITS_TEXT_BYTES], cell[UNITS_TEXT_BYTES], row[UNITS_TEXT_BYTES];
    fill(picture, 0, 0, picture->width, picture->height, white);
    snprintf(text, sizeof text, "%s: %s from 0x%" PRIx64, grid_name, units_format_bytes(heat->length, all), heat->address);
    write_text(picture, 24, 18, 3, ink, text);
    snprintf(text, sizeof text, "%s per cell, %s per row", units_format_bytes(heat->cell_bytes, cell), units_format_bytes(COLUMNS * heat->cell_bytes, row));
    write_text(picture, 24, 48, 1, quiet, text);
    uint32_t y = TOP, names_y = 0;
    for (uint32_t i = 0; i < heat->part_count; i++) {
        draw_part(picture, heat, &heat->parts[i], by, y);
        draw_regions(picture, heat, &heat->parts[i], y + NODE_GAP, &names_y);
        y += NODE_GAP + rows_of(&heat->parts[i]) * CELL + 8;
    }
    draw_legend(picture, heat, by);
}

/** Encode, and let the file appear when it is whole. */
static enum mcomp_status store(const struct picture *picture, const char *path, struct err *err)
{
    png_image image = {.version = PNG_IMAGE_VERSION, .width = picture->width, .height = picture->height, .format = PNG_FORMAT_RGB};
    png_alloc_size_t bytes = PNG_IMAGE_PNG_SIZE_MAX(image);
    uint8_t *png = malloc(bytes);
    struct output_file file;
    if (!png || !png_image_write_to_memory(&image, png, &bytes, 0, picture->pixels, 0, NULL)) {
        free(png);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot encode a picture of %" PRIu32 " by %" PRIu32 " pixels: %s", picture->width, picture->height,
                       png ? image.message : "out of memory");
    }
    enum mcomp_status status = output_file_open(&file, path, bytes, 0666, err);
    if (status == MCOMP_OK) {
        int reason = out_write_all(file.fd, png, bytes);
        status = reason ? err_sys(err, reason, "cannot write to %s", path) : output_file_sync(&file, err);
        if (status == MCOMP_OK)
            status = output_file_commit(&file, err);
        else
            output_file_discard(&file);
    }
    free(png);
    return status;
}

enum mcomp_status heat_write_png(const struct heat *heat, enum heat_by by, const char *grid_name, const char *path, struct err *err)
{
    uint32_t height = TOP;
    for (uint32_t i = 0; i < heat->part_count; i++)
        height += NODE_GAP + rows_of(&heat->parts[i]) * CELL + 8;
    uint32_t least = TOP + NODE_GAP + (HEAT_STEPS + 3) * LEGEND_ROW;
    struct picture picture = {.width = LEFT + COLUMNS * CELL + names_width(heat) + RIGHT, .height = (height > least ? height : least) + 16};
    picture.pixels = malloc((size_t)picture.width * picture.height * 3);
    if (!picture.pixels)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for a picture of %" PRIu32 " by %" PRIu32 " pixels", picture.width, picture.height);
    draw(&picture, heat, by, grid_name);
    enum mcomp_status status = store(&picture, path, err);
    free(picture.pixels);
    return status;
}
