// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"container/list"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// The storage of near caches: one cache for each dictionary of a Grid, which all its cached views share.
//
// A read reserves the key's slot before it sends its request, and fills that slot with the response. A write removes the slot when it finishes, whatever its
// outcome. So a response that a write has overtaken is never cached.

const (
	nearDefaultBytes  = 16 << 20
	nearCachesMax     = 1024 // per Grid
	nearOverheadBytes = 250  // per slot
)

// NearCacheStats is the result of CachedDict.Stats.
type NearCacheStats struct {
	Hits      uint64 // keys that were read from this process's memory
	Misses    uint64 // keys that were requested from the grid
	Evictions uint64 // keys that were removed to stay within maxBytes
	Entries   uint64 // keys in memory, including absent and outdated ones
	Bytes     uint64 // an estimate of the memory that they use
}

// A nearReading is the response to a read of one key.
type nearReading struct {
	sentAt   time.Time
	lifetime time.Duration // from sentAt until the entry expires
	entry    []byte        // an encoded DictEntry, or empty if the key is missing; never modified
}

// isValid reports whether the reading may still be returned. The monotonic clock stops during a suspend, and the wall clock can be set back, so it checks both.
func (r *nearReading) isValid(now time.Time, maxAge time.Duration) bool {
	maxAge = min(maxAge, r.lifetime)
	return maxAge > 0 && now.Sub(r.sentAt) < maxAge && now.UnixNano()-r.sentAt.UnixNano() < int64(maxAge)
}

type nearSlot struct {
	nearReading
	key      string
	cache    *nearCache
	position *list.Element
}

func (s *nearSlot) size() uint64 { return uint64(nearOverheadBytes + len(s.key) + cap(s.entry)) }

// A nearCache has the cached keys of one dictionary. nearCaches.mu protects it.
type nearCache struct {
	slots                              map[string]*nearSlot
	order                              list.List     // of *nearSlot; the least recently fetched comes first
	position                           *list.Element // in nearCaches.order
	hits                               atomic.Uint64
	misses, evictions, bytes, maxBytes uint64
}

func (c *nearCache) add(slot *nearSlot) {
	if slot.size() <= c.maxBytes {
		c.slots[slot.key], slot.position = slot, c.order.PushBack(slot)
		c.bytes += slot.size()
		c.evict()
	}
}

func (c *nearCache) evict() {
	for ; c.bytes > c.maxBytes; c.evictions++ {
		c.remove(c.order.Front().Value.(*nearSlot).key)
	}
}

func (c *nearCache) remove(key string) {
	if slot := c.slots[key]; slot != nil {
		delete(c.slots, key)
		c.order.Remove(slot.position)
		c.bytes -= slot.size()
	}
}

func (c *nearCache) clear() {
	c.slots, c.bytes = map[string]*nearSlot{}, 0
	c.order.Init()
}

// nearCaches has the near caches of one Grid. It is safe for concurrent use.
type nearCaches struct {
	isUsed   atomic.Bool // lets writes skip the lock in programs without a near cache
	mu       sync.RWMutex
	byRegion map[string]*nearCache
	order    list.List // of region names; the least recently opened comes first
}

// openLocked returns a dictionary's cache. maxBytes applies only to a new one.
func (n *nearCaches) openLocked(region string, maxBytes uint64) *nearCache {
	if c := n.byRegion[region]; c != nil {
		n.order.MoveToBack(c.position)
		return c
	}
	if !n.isUsed.Swap(true) {
		n.byRegion = map[string]*nearCache{}
	}
	if len(n.byRegion) == nearCachesMax {
		delete(n.byRegion, n.order.Remove(n.order.Front()).(string))
	}
	if maxBytes == 0 {
		maxBytes = nearDefaultBytes
	}
	n.byRegion[region] = &nearCache{slots: map[string]*nearSlot{}, position: n.order.PushBack(region), maxBytes: maxBytes}
	return n.byRegion[region]
}

func (n *nearCaches) resize(region string, maxBytes uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	c := n.openLocked(region, maxBytes)
	c.maxBytes = maxBytes
	c.evict()
}

// find returns the key's encoded entry and counts a hit, if it is recent enough.
func (n *nearCaches) find(region, key string, now time.Time, maxAge time.Duration) (entry []byte, isHit bool) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if c := n.byRegion[region]; c != nil {
		if slot := c.slots[key]; slot != nil && slot.isValid(now, maxAge) {
			c.hits.Add(1)
			return slot.entry, true
		}
	}
	return nil, false
}

// reserve counts a miss, and returns the slot to pass to fill.
func (n *nearCaches) reserve(region, key string, maxBytes uint64) *nearSlot {
	n.mu.Lock()
	defer n.mu.Unlock()
	c := n.openLocked(region, maxBytes)
	c.misses++
	slot := c.slots[key]
	if slot == nil {
		slot = &nearSlot{key: strings.Clone(key), cache: c} // the key may be part of a much longer string
		c.add(slot)
	}
	return slot
}

// fill stores a response, unless its slot has been removed or holds the response to a later request.
func (n *nearCaches) fill(slot *nearSlot, reading nearReading) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if c := slot.cache; c.slots[slot.key] == slot && !reading.sentAt.Before(slot.sentAt) {
		c.remove(slot.key)
		slot.nearReading = reading
		c.add(slot)
	}
}

// withCache calls use under the lock, if the dictionary has a cache.
func (n *nearCaches) withCache(region string, use func(*nearCache)) {
	if !n.isUsed.Load() {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if c := n.byRegion[region]; c != nil {
		use(c)
	}
}

// invalidate removes a key. Call it after each write, even one that has failed.
func (n *nearCaches) invalidate(region, key string) {
	n.withCache(region, func(c *nearCache) { c.remove(key) })
}

func (n *nearCaches) invalidateBatch(b *batch) {
	n.withCache(b.dict.region, func(c *nearCache) {
		for i := range b.items {
			c.remove(b.items[i].key)
		}
	})
}

// invalidateItems removes the keys of a transaction, also from the Grids that opened their dictionaries.
func (n *nearCaches) invalidateItems(items []Item) {
	for i := range items {
		if s := items[i].step; s != nil && s.target != nil {
			n.invalidate(s.target.region, s.selector.key)
			if other := &s.target.grid.near; other != n {
				other.invalidate(s.target.region, s.selector.key)
			}
		}
	}
}

func (n *nearCaches) invalidateRegion(region string) { n.withCache(region, (*nearCache).clear) }

func (n *nearCaches) invalidateAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.byRegion {
		c.clear()
	}
}
