// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"math"
	"time"

	"google.golang.org/protobuf/proto"
)

// A CachedDict is a Dict whose Get and GetMany use a near cache. All other methods go to the grid, and transactions take the embedded Dict. It is safe for
// concurrent use.
type CachedDict struct {
	*Dict
	maxAge   time.Duration
	maxBytes uint64
	now      func() time.Time
}

// Cached returns a view that serves repeated reads from this process's memory. A result was current at most maxAge ago, and reflects all writes that have
// completed through this Grid.
//
// All views of a dictionary on one Grid share one near cache, so it is fine to call Cached for each request. Unless maxBytes is 0, it sets the size of that
// cache, which is 16 MiB at first.
func (d *Dict) Cached(maxAge time.Duration, maxBytes uint64) *CachedDict {
	d.grid.warnOfUnit("the maxAge of Cached", maxAge)
	if maxAge < 0 {
		d.grid.warnOnce("the maxAge of Cached", "is negative, so each read goes to the grid: use a positive duration")
	}
	if maxBytes > 0 {
		d.grid.near.resize(d.region, maxBytes)
	}
	return &CachedDict{d, maxAge, maxBytes, time.Now}
}

// usableAge returns the age up to which a cached result counts. An invalid handle gets no hits.
func (c *CachedDict) usableAge() time.Duration {
	if c.invalid != nil {
		return math.MinInt64
	}
	return c.maxAge
}

// Get is like Dict.Get, but sends no request if the near cache has a recent result.
func (c *CachedDict) Get(ctx context.Context, key string, into any) (found bool, err error) {
	now := c.now()
	encoded, isHit := c.grid.near.find(c.region, key, now, c.usableAge())
	if !isHit {
		slot := c.grid.near.reserve(c.region, key, c.maxBytes)
		entry, err := c.read(ctx, key)
		if err != nil {
			return false, err
		}
		encoded = c.fill(slot, now, entry)
	}
	value, err := new(entryDecoder).decode(encoded)
	if value == nil {
		return false, err
	}
	return true, decodeValue("dict_get", key, value, into)
}

// GetMany is like Dict.GetMany, but requests only the keys for which the near cache has no recent result.
func (c *CachedDict) GetMany(ctx context.Context, keys []string, into any) error {
	if err := checkMapPointer(into); err != nil {
		return err
	}
	var missed []string
	var slots []*nearSlot
	items, now := make([]batchItem, 0, len(keys)), c.now()
	for _, key := range keys {
		if entry, isHit := c.grid.near.find(c.region, key, now, c.usableAge()); isHit {
			items = append(items, batchItem{key: key, entry: entry})
		} else {
			missed, slots = append(missed, key), append(slots, c.grid.near.reserve(c.region, key, c.maxBytes))
		}
	}
	b := newBatch(c.Dict, getManyKind)
	defer b.free()
	if err := b.runWithKeys(ctx, missed); err != nil {
		return err
	}
	for i, slot := range slots {
		if entry := new(pbDictEntry); proto.Unmarshal(b.items[i].entry, entry) == nil { // decodeItems reports a malformed one
			c.fill(slot, now, entry)
		}
	}
	return decodeItems(into, append(items, b.items...))
}

// fill caches an entry, which is nil or empty for a missing key, and returns its encoding.
func (c *CachedDict) fill(slot *nearSlot, sentAt time.Time, entry *pbDictEntry) []byte {
	reading := nearReading{sentAt: sentAt, lifetime: math.MaxInt64}
	if left := entry.GetLeftMs(); left > 0 {
		reading.lifetime = fromMs(left - 1) // it is rounded up
	}
	reading.entry, _ = proto.Marshal(entry) // cannot fail for bytes and numbers
	c.grid.near.fill(slot, reading)
	return reading.entry
}

// Invalidate removes a key from the near cache. The dictionary does not change.
func (c *CachedDict) Invalidate(key string) { c.grid.near.invalidate(c.region, key) }

// InvalidateAll empties the near cache. The dictionary does not change.
func (c *CachedDict) InvalidateAll() { c.grid.near.invalidateRegion(c.region) }

// Stats returns the counters of the near cache, which all views of this dictionary on this Grid share.
func (c *CachedDict) Stats() (stats NearCacheStats) {
	c.grid.near.withCache(c.region, func(cache *nearCache) {
		stats = NearCacheStats{cache.hits.Load(), cache.misses, cache.evictions, uint64(len(cache.slots)), cache.bytes}
	})
	return stats
}
