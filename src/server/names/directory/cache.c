/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/directory/cache.h"

#include <pthread.h>
#include <stdlib.h>

#include "base/lock_guard.h"
#include "base/minmax.h"
#include "server/names/directory/extent.h"

#define SLOTS_PER_PAGE (REGION_PAGE_BYTES / REGION_ENTRY_BYTES)
#define PATCH_PAGES_MAX 4u /* With more changed pages, a new image is built. */

struct directory_cache {
    pthread_mutex_t lock; /* Guards the pointers. Images are built without it, so that I/O threads never wait long. */
    struct directory_image *latest;
    struct directory_image *spare; /* The one before, or NULL. Updating it is cheaper than building the next one. */
};

struct directory_cache *directory_cache_create(void)
{
    struct directory_cache *cache = malloc(sizeof *cache);
    if (cache)
        *cache = (struct directory_cache){.lock = PTHREAD_MUTEX_INITIALIZER};
    return cache;
}

void directory_cache_free(struct directory_cache *cache)
{
    if (!cache)
        return;
    directory_image_release(cache->latest);
    directory_image_release(cache->spare);
    free(cache);
}

void directory_image_release(struct directory_image *image)
{
    if (!image || atomic_fetch_sub(&image->references, 1) > 1)
        return;
    region_directory_free(&image->directory);
    free(image);
}

static struct directory_image *get_latest(struct directory_cache *cache)
{
    LOCK_GUARD(&cache->lock);
    if (cache->latest)
        cache->latest->references++;
    return cache->latest;
}

static void set_latest(struct directory_cache *cache, struct directory_image *image)
{
    image->references++;
    pthread_mutex_lock(&cache->lock);
    struct directory_image *replaced = cache->spare;
    cache->spare = cache->latest;
    cache->latest = image;
    pthread_mutex_unlock(&cache->lock);
    directory_image_release(replaced);
}

/** Returns the spare image if no thread uses it, or else NULL. The caller gets the only reference. */
static struct directory_image *take_spare(struct directory_cache *cache)
{
    LOCK_GUARD(&cache->lock);
    struct directory_image *spare = cache->spare;
    if (!spare || spare->references > 1)
        return NULL;
    cache->spare = NULL;
    return spare;
}

/* ---- building an image ---- */

static uint64_t page_offset(const struct node *node, uint32_t page)
{
    return region_entry_address(node->size, (page + 1) * SLOTS_PER_PAGE - 1);
}

static bool is_current(const struct node *node, const struct directory_image *image,
                       const uint8_t header[REGION_HEADER_BYTES])
{
    for (uint32_t page = 0; page < image->pages; page++)
        if (image->writes[page] != segment_page_writes(node->segment, page_offset(node, page)))
            return false;
    return memcmp(image->header, header, REGION_HEADER_BYTES) == 0;
}

static uint32_t count_pages(uint32_t slots)
{
    return (slots + SLOTS_PER_PAGE - 1) / SLOTS_PER_PAGE;
}

/** Creates an image without entries. Returns NULL if out of memory. */
static struct directory_image *create_image(const struct node *node, const uint8_t header[REGION_HEADER_BYTES])
{
    struct region_directory directory = {.grid_bytes = node->base + node->size, .segment_bytes = node->size};
    struct err damage = {0};
    if (region_header_decode(header, node->size, &directory.header, &damage) != MCOMP_OK)
        directory.header = (struct region_header){0};
    uint32_t pages = count_pages(directory.header.used);
    struct directory_image *image = malloc(sizeof *image + count_pages(directory.header.slots) * sizeof *image->writes);
    if (!image)
        return NULL;
    *image = (struct directory_image){.directory = directory, .damage = damage, .references = 1, .pages = pages};
    memcpy(image->header, header, REGION_HEADER_BYTES);
    return image;
}

/** Returns true if the entries that `old` has from this page are also those of `image`. */
static bool can_reuse_page(const struct directory_image *image, const struct directory_image *old, uint32_t page)
{
    /* The last page of either may have slots that only the other uses. */
    return old && page + 1 < old->pages && page + 1 < image->pages && old->writes[page] == image->writes[page] &&
           old->damage.code == MCOMP_OK && old->directory.header.slots == image->directory.header.slots;
}

/** Appends the page's entries to the directory, or sets *damage. */
static enum segment_outcome decode_page(const struct node *node, struct region_directory *directory, uint32_t page,
                                        bool may_sleep, struct err *damage)
{
    uint8_t bytes[REGION_PAGE_BYTES];
    uint32_t first = page * SLOTS_PER_PAGE, count = directory->header.used - first;
    count = MIN(count, SLOTS_PER_PAGE);
    enum segment_outcome outcome = segment_read(node->segment, region_entry_address(node->size, first + count - 1),
                                                (size_t)count * REGION_ENTRY_BYTES, bytes, may_sleep);
    for (uint32_t i = 0; i < count && outcome == SEGMENT_DONE; i++) {
        struct region_entry *entry = &directory->entries[directory->count];
        const uint8_t *stored = bytes + (size_t)(count - 1 - i) * REGION_ENTRY_BYTES;
        if (region_directory_decode_entry(directory, first + i, stored, entry, damage) == MCOMP_OK)
            directory->count += entry->state != REGION_FREE;
    }
    return outcome;
}

/** Merges the unchanged entries of `old` into the sorted entries of `image`, from the highest address down. */
static void merge_unchanged(struct directory_image *image, const struct directory_image *old)
{
    struct region_entry *entries = image->directory.entries;
    size_t decoded = image->directory.count;
    for (size_t i = 0; i < old->directory.count; i++)
        image->directory.count += can_reuse_page(image, old, old->directory.entries[i].slot / SLOTS_PER_PAGE);
    for (size_t i = old->directory.count, end = image->directory.count; i-- > 0;) {
        const struct region_entry *entry = &old->directory.entries[i];
        if (!can_reuse_page(image, old, entry->slot / SLOTS_PER_PAGE))
            continue;
        while (decoded > 0 && entries[decoded - 1].info.address > entry->info.address)
            entries[--end] = entries[--decoded];
        entries[--end] = *entry;
    }
}

/** Fills a new image. `old` may be NULL. Returns BUSY if the header has changed meanwhile. */
static enum segment_outcome fill_image(const struct node *node, struct directory_image *image,
                                       const struct directory_image *old, bool may_sleep)
{
    struct region_directory *directory = &image->directory;
    uint8_t header[REGION_HEADER_BYTES];
    directory->entries = reallocarray(NULL, directory->header.slots + (size_t)1, sizeof *directory->entries);
    enum segment_outcome outcome = directory->entries ? SEGMENT_DONE : SEGMENT_UNDONE;
    for (uint32_t page = 0; page < image->pages && outcome == SEGMENT_DONE; page++) {
        image->writes[page] = segment_page_writes(node->segment, page_offset(node, page));
        if (!can_reuse_page(image, old, page))
            outcome = decode_page(node, directory, page, may_sleep, &image->damage);
    }
    if (outcome == SEGMENT_DONE)
        outcome = segment_read(node->segment, region_header_address(node->size), sizeof header, header, may_sleep);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (memcmp(header, image->header, sizeof header) != 0)
        return SEGMENT_BUSY;
    region_sort_entries(directory->entries, directory->count);
    if (old)
        merge_unchanged(image, old);
    region_directory_index(directory);
    region_directory_add_extents(directory);
    directory_extent_include(directory->header.slots);
    return SEGMENT_DONE;
}

/* ---- updating the spare image ---- */

/** The current entries of the pages that have changed since an image was built. */
struct patch {
    struct region_directory directory;
    uint32_t pages[PATCH_PAGES_MAX], page_count; /* In ascending order. */
    struct region_entry entries[PATCH_PAGES_MAX * SLOTS_PER_PAGE];
};

/** Reads the changed pages, and updates the image's counters. Returns false if a new image must be built instead. */
static bool read_patch(const struct node *node, struct directory_image *image,
                       const uint8_t header[REGION_HEADER_BYTES], bool may_sleep, struct patch *patch)
{
    const struct region_directory *old = &image->directory;
    struct region_directory *directory = &patch->directory;
    uint8_t header_after[REGION_HEADER_BYTES];
    struct err damage = {0};
    *directory = (struct region_directory){
        .grid_bytes = old->grid_bytes, .segment_bytes = old->segment_bytes, .entries = patch->entries};
    if (image->damage.code != MCOMP_OK ||
        region_header_decode(header, node->size, &directory->header, &damage) != MCOMP_OK ||
        directory->header.slots != old->header.slots || directory->header.used < old->header.used)
        return false;
    uint32_t first_grown = directory->header.used > old->header.used ? old->header.used / SLOTS_PER_PAGE : UINT32_MAX;
    image->pages = count_pages(directory->header.used);
    for (uint32_t page = 0; page < image->pages; page++) {
        uint64_t writes = segment_page_writes(node->segment, page_offset(node, page));
        if (page < first_grown && writes == image->writes[page])
            continue;
        if (patch->page_count == PATCH_PAGES_MAX ||
            decode_page(node, directory, page, may_sleep, &damage) != SEGMENT_DONE)
            return false;
        image->writes[page] = writes;
        patch->pages[patch->page_count++] = page;
    }
    return damage.code == MCOMP_OK &&
           segment_read(node->segment, region_header_address(node->size), sizeof header_after, header_after,
                        may_sleep) == SEGMENT_DONE &&
           memcmp(header_after, header, sizeof header_after) == 0;
}

static bool patch_covers(const struct patch *patch, uint32_t slot)
{
    uint32_t i = patch->page_count, page = slot / SLOTS_PER_PAGE;
    if (i == 0 || page < patch->pages[0])
        return false;
    while (patch->pages[i - 1] > page)
        i--;
    return patch->pages[i - 1] == page;
}

/** Removes an entry from the patch if it has not changed. Returns false if the patch has no such entry. */
static bool remove_if_unchanged(struct patch *patch, const struct region_entry *entry)
{
    uint8_t before[REGION_ENTRY_BYTES], after[REGION_ENTRY_BYTES];
    for (size_t i = 0; i < patch->directory.count; i++) {
        if (patch->entries[i].slot != entry->slot)
            continue;
        region_entry_encode(entry, before);
        region_entry_encode(&patch->entries[i], after);
        if (memcmp(before, after, sizeof before) != 0 || entry->is_protected != patch->entries[i].is_protected)
            return false;
        patch->entries[i] = patch->entries[--patch->directory.count];
        return true;
    }
    return false;
}

static void apply_patch(struct region_directory *directory, struct patch *patch)
{
    for (size_t i = directory->count; i-- > 0;)
        if (patch_covers(patch, region_get_extent(directory, i).slot) &&
            !remove_if_unchanged(patch, &directory->entries[i]))
            region_directory_remove(directory, i);
    for (size_t i = 0; i < patch->directory.count; i++)
        region_directory_insert(directory, &patch->entries[i]);
    directory->header = patch->directory.header;
}

/** Returns the spare image, updated to this header, or NULL if that is not possible or not worthwhile. */
static struct directory_image *update_spare(const struct node *node, const uint8_t header[REGION_HEADER_BYTES],
                                            bool may_sleep)
{
    struct directory_image *image = take_spare(node->directory);
    struct patch *patch = image ? calloc(1, sizeof *patch) : NULL;
    if (patch && read_patch(node, image, header, may_sleep, patch)) {
        apply_patch(&image->directory, patch);
        memcpy(image->header, header, REGION_HEADER_BYTES);
    } else {
        directory_image_release(image);
        image = NULL;
    }
    free(patch);
    return image;
}

static enum segment_outcome try_acquire(const struct node *node, bool may_sleep, struct directory_image **image)
{
    uint8_t header[REGION_HEADER_BYTES];
    enum segment_outcome outcome =
        segment_read(node->segment, region_header_address(node->size), sizeof header, header, may_sleep);
    if (outcome != SEGMENT_DONE)
        return outcome;
    struct directory_image *old = get_latest(node->directory);
    if (old && is_current(node, old, header)) {
        *image = old;
        return SEGMENT_DONE;
    }
    struct directory_image *fresh = update_spare(node, header, may_sleep);
    if (!fresh) {
        fresh = create_image(node, header);
        outcome = fresh ? fill_image(node, fresh, old, may_sleep) : SEGMENT_UNDONE;
    }
    directory_image_release(old);
    if (outcome != SEGMENT_DONE) {
        directory_image_release(fresh);
        return outcome;
    }
    set_latest(node->directory, fresh);
    *image = fresh;
    return SEGMENT_DONE;
}

enum segment_outcome directory_cache_acquire(const struct node *node, bool may_sleep, struct directory_image **image)
{
    enum segment_outcome outcome;
    *image = NULL;
    do
        outcome = try_acquire(node, may_sleep, image);
    while (outcome == SEGMENT_BUSY && may_sleep);
    return outcome;
}

/* ---- lending ---- */

static void release_lent_image(void *image)
{
    directory_image_release(image);
}

enum mcomp_status directory_image_lend(struct directory_image *image, struct region_directory *directory,
                                       struct err *err)
{
    *directory = image->directory;
    directory->release = release_lent_image;
    directory->lender = image;
    if (image->damage.code == MCOMP_OK)
        return MCOMP_OK;
    *err = image->damage;
    region_directory_free(directory);
    return err->code;
}

bool directory_cache_lend(const void *arg, const uint8_t header[REGION_HEADER_BYTES],
                          struct region_directory *directory)
{
    struct directory_image *image;
    struct err ignored;
    if (directory_cache_acquire(arg, true, &image) != SEGMENT_DONE)
        return false;
    if (image->directory.index && memcmp(image->header, header, REGION_HEADER_BYTES) == 0)
        return directory_image_lend(image, directory, &ignored) == MCOMP_OK;
    directory_image_release(image);
    return false;
}
