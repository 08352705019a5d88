/* SPDX-License-Identifier: Apache-2.0 */
/** Dictionaries: keys and values in a region of memory, in blocks of 64 KiB. docs/protocol.md says what nodes do with them.
 *
 *  The functions get bytes and return what is to be stored. They have no I/O, no clock and no memory of their own. The bytes may contain anything, for example
 *  because a program wrote over them: then DICT_DAMAGED is returned, and nothing outside them is read. While a function runs, its bytes must not change.
 *
 *  The hash of a key decides its slot, and a table in the region says which block has the entries of a slot. All that a step reads and changes beside that
 *  lies in one block. If the block is full, dict_make_room() moves entries to another one. Zeros are an empty table and empty blocks.
 *
 *  All times are readings of the region's own clock (dict_clock.h). */
#ifndef CORE_STRUCTURES_DICT_H
#define CORE_STRUCTURES_DICT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

#define DICT_KEY_BYTES_MAX 1024u
#define DICT_VALUE_BYTES_MAX 4000u
#define DICT_STORED_BYTES_MAX (DICT_VALUE_BYTES_MAX + 16) /* of what an entry may have as its value: a queue adds something (jobs.h) */
#define DICT_NUMBER_BYTES 8u
#define DICT_BLOCK_BYTES 65536u /* a stripe of the segment, so that steps on different blocks do not wait for each other */
#define DICT_HEAD_BYTES 64u
#define DICT_TABLE_AT 4096u     /* in the region. Each slot has 4 bytes: 0, or the number of its block + 1 */
#define DICT_WORD_BYTES 4u      /* Size of a slot's word in the table. */
#define DICT_EXPIRE_MS_MAX (UINT64_C(1) << 42) /* some 139 years */

/** What the head of the region says. */
struct dict {
    uint64_t id;      /* random */
    uint64_t first;   /* where block 0 begins in the region */
    uint32_t slots;   /* a power of 2 */
    uint32_t initial; /* blocks over which the slots of a new dictionary are spread */
    uint32_t used;    /* blocks that have or had entries: those below it */
    uint32_t blocks;  /* that fit into the region */
    bool cache;       /* if it is full, entries are dropped */
    uint32_t parts;   /* regions that the whole dictionary has, if this is the first one; else 1 */
    bool has_pieces;  /* it has or had long values (dict_long.h) */
    bool has_windows; /* It has or had entries of strict limiters. */
    uint32_t attempts; /* not 0: it is a queue of jobs (jobs.h), and each is taken so often at most */
    bool is_log;       /* it is a log of events (event_log.h), which has no slots, … */
    uint32_t current;  /* … and fills this block */
};

enum dict_says {
    DICT_DONE,
    DICT_REFUSED,  /* by a condition: see the refusal. Nothing is to be stored */
    DICT_NO_ROOM,  /* in this block: make room, and try again */
    DICT_TIDY,     /* only of queues: jobs_tidy() has to look at the block first */
    DICT_DAMAGED
};

/** Numbers as in the protocol. */
enum dict_refusal { DICT_PRESENT = 1, DICT_ABSENT, DICT_VERSION, DICT_FULL, DICT_NO_JOB, DICT_JOB_LOST, DICT_TYPE, DICT_RANGE };

/** The key of a piece. */
struct dict_piece {
    uint64_t id;     /* of its value */
    uint64_t owner;  /* hash of the key that has the value */
    uint32_t number; /* 0: the first */
    uint32_t unused;
};

/* ---- the region ---- */

/** Of a new dictionary. parts: as in struct dict, 1 to DICT_PARTS_MAX. */
#define DICT_PARTS_MAX 256u
struct dict_options {
    bool cache;
    uint32_t parts;
};

/** The head of a new dictionary. bytes: length of the region. place: where it begins in the segment. id: random. False: the region is too small. */
MUST_CHECK bool dict_make_head(uint8_t head[DICT_HEAD_BYTES], uint64_t bytes, uint64_t place, uint64_t id, const struct dict_options *options);
/** The same for a queue of jobs. attempts: not 0. */
MUST_CHECK bool dict_make_queue_head(uint8_t head[DICT_HEAD_BYTES], uint64_t bytes, uint64_t place, uint64_t id, uint32_t attempts);

/** The same for a log of events. */
MUST_CHECK bool dict_make_log_head(uint8_t head[DICT_HEAD_BYTES], uint64_t bytes, uint64_t place, uint64_t id);

/** Errors: NOT_FOUND, all is zero; FAILED_PRECONDITION, it is something else, or of a later version; DATA_LOSS. */
MUST_CHECK enum mcomp_status dict_read_head(const uint8_t head[DICT_HEAD_BYTES], uint64_t bytes, struct dict *dict, struct err *err);

/** A block got its first entries: change what the head says. Where that is stored: DICT_USED_BYTES at DICT_USED_AT. */
#define DICT_USED_AT 44u
#define DICT_USED_BYTES 4u
void dict_set_used(uint8_t head[DICT_HEAD_BYTES], uint32_t block);

/** Where the head says what a node must know to use the region: 4 bytes. Nodes refuse a region with bits that they do not know. */
#define DICT_NEEDS_AT 12u
#define DICT_ID_AT 16u /* struct dict.id, 8 bytes */
#define DICT_NEEDS_PIECES 1u /* is set before the first piece is stored */
#define DICT_NEEDS_WINDOWS 2u /* Is set before the first entry of a strict limiter is stored. */

uint64_t dict_hash(const struct dict *dict, const void *key, size_t bytes);
/** Of a piece: the pieces of one value are spread evenly over all blocks. */
uint64_t dict_piece_hash(const struct dict *dict, const struct dict_piece *piece);

static inline uint32_t dict_slot(const struct dict *dict, uint64_t hash)
{
    return (uint32_t)(hash >> 32) & (dict->slots - 1);
}

/** Where the word of a slot stands in the region. */
static inline uint64_t dict_slot_at(uint32_t slot)
{
    return DICT_TABLE_AT + UINT64_C(4) * slot;
}

/** Queues have a word of 8 bytes for each block behind the table: the earliest time at which one of its jobs can be taken, in µs, or an earlier one;
 *  0: none can. There is room for as many blocks as slots. */
static inline uint64_t dict_due_at(const struct dict *dict, uint32_t block)
{
    return dict_slot_at(dict->slots) + UINT64_C(8) * block;
}

/** Where the table and these words end in the region. */
static inline uint64_t dict_table_end(const struct dict *dict)
{
    return dict->attempts ? dict_due_at(dict, dict->slots) : dict_slot_at(dict->slots);
}

/** The block of a slot whose word is this. A number from dict->used on: the table is damaged, or the head was read before. */
static inline uint32_t dict_block_of(const struct dict *dict, uint32_t slot, uint32_t word)
{
    return word ? word - 1 : (uint32_t)((uint64_t)slot * dict->initial / dict->slots);
}

/** Where a block begins in the region. */
static inline uint64_t dict_block_at(const struct dict *dict, uint32_t block)
{
    return dict->first + (uint64_t)block * DICT_BLOCK_BYTES;
}

/* ---- entries ---- */

/** Numbers as in the protocol's Value, except LIMIT. With the bit DICT_LONG, the data ends with a struct dict_long, which says where the value is. */
enum dict_type { DICT_DATA = 1, DICT_TEXT, DICT_INTEGER, DICT_REAL, DICT_JSON, DICT_LIMIT };
#define DICT_LONG 0x100u

struct dict_value {
    enum dict_type type;
    uint32_t bytes;      /* INTEGER, REAL: DICT_NUMBER_BYTES. LIMIT: at least that */
    const uint8_t *data; /* borrowed; numbers are little-endian. LIMIT: begins with the time when the whole limit is available again, in µs */
};

static inline bool dict_is_long(const struct dict_value *value)
{
    return value->type & DICT_LONG;
}

/** Names a value that lies in pieces (dict_long.h). */
struct dict_long {
    uint64_t id;    /* random; 0: there is none */
    uint32_t bytes; /* of the value */
    uint32_t unused;
};

struct dict_entry {
    const uint8_t *key; /* in the block */
    uint32_t key_bytes;
    struct dict_value value;
    uint64_t version;
    uint64_t end_ms;    /* 0: none */
};

/** DICT_REFUSED: there is no such key. The bytes of the block may change meanwhile: then the answer makes no sense, but it still lies in the block. */
MUST_CHECK enum dict_says dict_get(const uint8_t *block, uint64_t hash, const void *key, uint32_t key_bytes, uint64_t now_ms, struct dict_entry *entry);

/** Let the processor fetch what a step on a key looks at first beside the block's beginning, and later, when that has come, the entry. They only read, and the
 *  bytes may change meanwhile. */
void dict_fetch_chain(const uint8_t *block, uint64_t hash);
void dict_fetch_entry(const uint8_t *block, uint64_t hash);

/** For each entry of a block that has not expired; hash: of its key. */
typedef void dict_visit(void *arg, uint64_t hash, const struct dict_entry *entry);
MUST_CHECK enum dict_says dict_each(const struct dict *dict, const uint8_t *block, uint64_t now_ms, dict_visit *visit, void *arg);

/** What a block's first bytes say. */
#define DICT_BLOCK_HEAD_BYTES 24u
struct dict_counts {
    uint32_t entries;    /* without pieces; some may have expired */
    uint32_t used_bytes; /* by them */
    uint32_t end;        /* no entry or piece lies behind this byte of the block */
    uint64_t dropped;    /* by the cache, before their end */
};
/** False: they are damaged. */
MUST_CHECK bool dict_count(const uint8_t head[DICT_BLOCK_HEAD_BYTES], struct dict_counts *counts);

/** Entries that have expired, but still take space. */
struct dict_expired {
    uint64_t entries;
    uint64_t bytes; /* Includes the pieces of their long values, which are in other blocks. */
};
/** Adds the expired entries of a block to *expired. Returns false if the block is damaged. */
MUST_CHECK bool dict_count_expired(const uint8_t *block, uint64_t now_ms, struct dict_expired *expired);

/* ---- steps ---- */

/** Numbers as in the protocol's Step. */
enum dict_step_kind {
    DICT_PUT = 2, DICT_REMOVE, DICT_ADD, DICT_ALLOW, DICT_RENEW, DICT_CHECK,
    DICT_APPEND = 13, /* to a log: event_log.h */
    DICT_ALLOW_STRICT /* Has the same parameters and results as DICT_ALLOW. */
};

/** A strict limiter stores a record for each call that it has allowed in the last period, up to this many (limiter.h). */
#define DICT_WINDOW_RECORDS_MAX 256u
#define DICT_WINDOW_RECORD_BYTES 12u

struct dict_step {
    enum dict_step_kind kind;
    const uint8_t *key;      /* 1 to DICT_KEY_BYTES_MAX bytes */
    uint32_t key_bytes;
    uint64_t hash;
    struct dict_value value; /* PUT: up to DICT_VALUE_BYTES_MAX bytes; no block has room for more. ADD: how much */
    bool is_piece;           /* PUT, REMOVE: the key is a struct dict_piece */
    uint64_t expire_ms;      /* PUT, ADD, RENEW: from now on; 0: no end. At most DICT_EXPIRE_MS_MAX */
    bool if_absent;          /* PUT, CHECK */
    bool if_present;         /* PUT */
    uint64_t if_version;     /* PUT, REMOVE, CHECK; 0: any */
    bool want_before;        /* PUT, REMOVE */
    uint32_t count, limit;   /* ALLOW: 1 <= count <= limit */
    uint64_t period_ms;      /* ALLOW: 1 to DICT_EXPIRE_MS_MAX */
};

struct dict_answer {
    bool found;              /* the key was there */
    bool has_value;          /* `value` is that of the entry that was asked for, or the sum */
    struct dict_value value; /* borrowed from the block, or from the change */
    uint64_t value_version, value_left_ms; /* of that entry; left_ms 0: no end */
    uint64_t version;        /* of the entry now; 0: it has none */
    bool allowed;            /* ALLOW, and the next two */
    uint32_t left;           /* so many more are allowed now */
    uint64_t retry_ms;       /* if it was not allowed: when it will be */
    uint64_t number;         /* APPEND: of the new entry */
    struct dict_long gone;   /* the long value that was there, and that no entry has any more */
};

static inline bool dict_step_is_allow(const struct dict_step *step)
{
    return step->kind == DICT_ALLOW || step->kind == DICT_ALLOW_STRICT;
}

/** Returns true if the step may store an expiry time. */
static inline bool dict_step_stores_time(const struct dict_step *step)
{
    return step->expire_ms != 0 || dict_step_is_allow(step);
}

/** Most bytes of the key and the value that the step stores: what dict_make_room() has to make room for. */
static inline uint32_t dict_step_bytes(const struct dict_step *step)
{
    if (step->kind == DICT_ALLOW_STRICT)
        return step->key_bytes + DICT_NUMBER_BYTES + (step->limit < DICT_WINDOW_RECORDS_MAX ? step->limit : DICT_WINDOW_RECORDS_MAX) * DICT_WINDOW_RECORD_BYTES;
    return step->key_bytes + (step->value.bytes > DICT_NUMBER_BYTES ? step->value.bytes : DICT_NUMBER_BYTES);
}

/** What is to be stored in the block, all of it at the same instant. */
#define DICT_STORES_MAX 3u
struct dict_store {
    uint32_t at, bytes;
    const void *data; /* in struct dict_change */
};
#define DICT_ENTRY_HEAD_BYTES 24u
struct dict_change {
    enum dict_refusal refusal;
    uint32_t store_count;
    struct dict_store store[DICT_STORES_MAX];
    uint64_t block_head[DICT_BLOCK_HEAD_BYTES / 8];
    uint16_t link;
    uint8_t sum[DICT_NUMBER_BYTES];
    uint8_t entry[DICT_ENTRY_HEAD_BYTES + DICT_KEY_BYTES_MAX + DICT_VALUE_BYTES_MAX];
};

/** Work a step out. */
MUST_CHECK enum dict_says dict_do(const uint8_t *block, const struct dict_step *step, uint64_t now_us, struct dict_change *change,
                                  struct dict_answer *answer);

/* ---- making room ---- */

#define DICT_NO_BLOCK UINT32_MAX

/** Copy the first bytes of a block. False: it cannot be seen now. */
typedef bool dict_look(void *arg, uint32_t block, uint8_t head[DICT_BLOCK_HEAD_BYTES]);

/** Which block may take entries of a full one: a new one, or the emptiest of some that the seed selects, such as the hash of a key. DICT_NO_BLOCK: none. */
uint32_t dict_other_block(const struct dict *dict, uint32_t from, uint64_t seed, dict_look *look, void *arg);

#define DICT_MOVED_SLOTS_MAX 16384u
#define DICT_BLOCK_ENTRIES_MAX 1982u
#define DICT_BLOCK_PIECES_MAX 991u
#define DICT_PLANNED_MAX 100u

/** An entry that is to be stored together with others. */
struct dict_planned {
    uint64_t hash;
    uint32_t bytes; /* what it takes in the block */
};

/** Entries of a block, as dict_make_room() needs them. */
struct dict_listed {
    uint64_t hash, version;
    uint16_t at, units; /* at 0: it is not there yet, or is dropped */
    bool was_read;
};

/** Which entries of a cache's block were read: dict_make_room() keeps them longer. It lies in the memory of the program that serves the cache, and not in the
 *  region. So it may be lost, and then no entry counts as read. Zeroed: none was. dict_reads.h has functions for any thread. */
#define DICT_READS_FOR_BYTES 32u /* no two entries begin in the same 32 bytes */
struct dict_reads {
    _Atomic uint64_t swept;    /* version of the entry at which the last search for entries to drop has ended */
    _Atomic uint64_t bits[31]; /* one for each 32 bytes; none for the first 2 KiB, which have no entries */
};
_Static_assert(sizeof(struct dict_reads) * 8 == DICT_BLOCK_BYTES / DICT_READS_FOR_BYTES, "they cover a block");

/** Work space of dict_make_room(), and what it wants to have stored: both blocks from their beginning on, and words of the table. Large: not for the stack. */
struct dict_room {
    uint8_t from[DICT_BLOCK_BYTES], to[DICT_BLOCK_BYTES];
    uint32_t word[DICT_MOVED_SLOTS_MAX];
    uint32_t from_bytes, to_bytes; /* 0: this block stays as it is */
    uint32_t slot, words;          /* the first slot whose word is new, and how many */
    struct dict_listed listed[2][DICT_BLOCK_ENTRIES_MAX + DICT_PLANNED_MAX];
    struct dict_reads reads;       /* of the full block, if `from` is stored */
    uint32_t needed_count;         /* pieces that would have to be dropped, although an entry needs them: drop that first, and store nothing */
    struct dict_piece needed[DICT_BLOCK_PIECES_MAX];
};

/** What dict_make_room() looks at. */
struct dict_full {
    uint32_t from;             /* number of the full block, and its bytes */
    const uint8_t *from_block;
    uint32_t to;               /* of another one that may take some of its entries; to_block NULL: there is none */
    const uint8_t *to_block;
    const uint8_t *table;      /* the whole */
    uint32_t entry_bytes;      /* dict_step_bytes() */
    const struct dict_planned *planned; /* other entries that need room at the same time; up to DICT_PLANNED_MAX */
    uint32_t planned_count;
    const uint64_t *gone;      /* ids of long values that no entry has any more, ascending: their pieces are left out */
    uint32_t gone_count;
    const struct dict_reads *reads; /* of a cache: what was read in the full block. NULL: nothing */
    bool (*is_held)(uint64_t id);   /* of a cache: is the long value with this id being stored, so that no entry names it yet? NULL: none is */
};

/** Make room in a full block: leave out what has expired and what was removed; move slots to the other block; drop entries of a cache, but no
 *  pieces that are needed. All of it must be stored at the same instant. DICT_REFUSED: none can be made, and nothing is to be
 *  stored. DONE: there is more room, perhaps not yet enough. */
MUST_CHECK enum dict_says dict_make_room(const struct dict *dict, const struct dict_full *full, uint64_t now_ms, struct dict_room *room);

#endif
