// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"iter"
	"math"
	"time"
)

// A Dict is a key-value store for sessions, counters and caches, shared by clients in all languages. It is safe for concurrent use.
//
//	sessions := grid.Dict("sessions")
//	err := sessions.Put(ctx, "ana", Cart{Items: []int{3, 7}})
//	var cart Cart
//	found, err := sessions.Get(ctx, "ana", &cart)
//
// Each single-key call is atomic and is applied exactly once, even if a server is killed. If a call fails and Unchanged returns false, it may have been
// applied. Keys are 1 to 1024 bytes long; Python and JavaScript see keys that are not UTF-8 as bytes. Values are typed and below 4 MiB: strings, []byte,
// integers and floats are stored natively, and everything else is encoded with encoding/json.
// A value that would come back changed is refused: see Config.LenientValues.
type Dict struct{ dictBase }

// A DictOption overrides a default of Dict, Cache, Put or Add.
type DictOption struct {
	expire     *time.Duration
	size       uint64
	nodes      int
	strict     bool
	bucket     bool
	only       pbRefusal // condition that makes a Put fail
	version    uint64    // required version, if `only` is REFUSAL_VERSION
	keepExpiry bool
}

// Expire sets the time to live of entries. Passed to Dict or Cache, it applies to every entry stored through that Dict.
func Expire(after time.Duration) DictOption { return DictOption{expire: &after} }

// DictSize sets the initial size of a new dictionary in bytes, summed over its nodes. It is rarely needed: a dictionary grows by itself.
func DictSize(bytes uint64) DictOption { return DictOption{size: bytes} }

// AllNodes, passed to DictNodes, selects every initial node of the grid.
const AllNodes = -1

// DictNodes shards a new dictionary across count nodes, for more throughput. Programs that open it later do not need this option.
func DictNodes(count int) DictOption { return DictOption{nodes: count} }

// Conditions for Put. If the condition does not hold, Put fails with AlreadyExists or NotFound, respectively. Add also accepts IfPresent.
var (
	IfAbsent  = DictOption{only: pbRefusal_REFUSAL_PRESENT}
	IfPresent = DictOption{only: pbRefusal_REFUSAL_ABSENT}
)

// KeepExpiry makes Put leave the expiry of an existing entry as it is. Expire then applies only to a new entry.
var KeepExpiry = DictOption{keepExpiry: true}

// Modes of a Limiter.
var (
	// StrictLimit, the default, allows at most the limit in any period.
	StrictLimit = DictOption{strict: true}
	// TokenBucket allows the limit on average, and up to twice as many events in a single period. It needs less memory.
	TokenBucket = DictOption{bucket: true}
)

// Dict returns the named dictionary, which is created on first use.
func (g *Grid) Dict(name string, options ...DictOption) *Dict {
	return &Dict{newDictBase(g, name, false, 0, options)}
}

// Cache returns a dictionary of size bytes that evicts rarely read entries when it is full. A size of 0 selects a sixteenth of the node's free memory,
// between 1 and 256 MiB.
func (g *Grid) Cache(name string, size uint64, options ...DictOption) *Dict {
	return &Dict{newDictBase(g, name, true, size, options)}
}

// Get decodes the key's value into the variable that `into` points to, and reports whether the key exists. If it does not, the variable is unchanged.
//
// A string decodes into a string, []byte into []byte, and a number into any numeric type that can hold it. Everything else is decoded as by json.Unmarshal. An
// *any receives a string, []byte, int64, float64, or the result of encoding/json, except that JSON integers beyond 2^53 stay exact: they become int64, uint64
// or json.Number, whichever fits first. If into is nil, Get only checks that the key exists.
func (d *Dict) Get(ctx context.Context, key string, into any) (found bool, err error) {
	entry, err := d.read(ctx, key)
	if entry == nil {
		return false, err
	}
	return true, decodeValue("dict_get", key, entry.Value, into)
}

// read returns the key's entry, or nil if it is missing or on error.
func (d *Dict) read(ctx context.Context, key string) (*pbDictEntry, error) {
	response, err := d.query(ctx, "dict_get", partSelector{key: key}, func(region *partRegion) *pbRequest {
		return &pbRequest{Op: &pbRequest_DictGet{DictGet: &pbDictGet{Part: region.part, Key: []byte(key)}}}
	}, func(r *pbResponse) bool { return r.GetDictGet() != nil })
	if err != nil && !isMissing(err) {
		return nil, err
	}
	return response.GetDictGet().GetEntry(), nil
}

// Put stores a value, replacing any existing one. Options: Expire, KeepExpiry, and one of IfAbsent, IfPresent and IfVersion.
func (d *Dict) Put(ctx context.Context, key string, value any, options ...DictOption) error {
	put, byVersion, fail := d.newPutStep(key, value, options)
	if fail != nil {
		return fail.of("dict_put", nil, nil)
	}
	_, err := d.conditionalStep(ctx, "dict_put", key, put, byVersion)
	return err
}

// newPutStep builds the step for Put, with one allocation for its nested messages.
func (d *Dict) newPutStep(key string, value any, options []DictOption) (_ *pbStep, byVersion bool, _ *Error) {
	encoded, fail := d.grid.encodeValue(value)
	resolved, problem := d.resolveOptions(options)
	if fail == nil {
		fail = problem
	}
	whole := new(struct {
		step pbStep
		is   pbStep_DictPut
		put  pbDictPut
	})
	put := &whole.put
	whole.step.Step, whole.is.DictPut = &whole.is, put
	put.Key, put.Value, put.ExpireMs = []byte(key), encoded, resolved.expireMs
	if resolved.keepExpiry {
		whole.step.Step = &pbStep_DictPutKeepExpiry{DictPutKeepExpiry: put}
	}
	if byVersion = resolved.only == pbRefusal_REFUSAL_VERSION; byVersion && resolved.version == 0 { // DictPut would take 0 to mean any version
		resolved.only = pbRefusal_REFUSAL_PRESENT
	}
	switch resolved.only {
	case pbRefusal_REFUSAL_VERSION:
		put.Only = &pbDictPut_IfVersion{IfVersion: resolved.version}
	case pbRefusal_REFUSAL_PRESENT:
		put.Only = &pbDictPut_IfAbsent{IfAbsent: true}
	case pbRefusal_REFUSAL_ABSENT:
		put.Only = &pbDictPut_IfPresent{IfPresent: true}
	}
	return &whole.step, byVersion, fail
}

// Delete removes a key, and reports whether it existed.
func (d *Dict) Delete(ctx context.Context, key string) (found bool, err error) {
	return d.Pop(ctx, key, nil)
}

// Pop atomically removes a key and decodes its value as Get does. The key is removed even if the value does not fit the variable.
func (d *Dict) Pop(ctx context.Context, key string, into any) (found bool, err error) {
	remove := &pbDictRemove{Key: []byte(key), WantBefore: into != nil}
	return d.executeAndDecode(ctx, "dict_remove", key, &pbStep{Step: &pbStep_DictRemove{DictRemove: remove}}, into)
}

// executeAndDecode executes a step that returns the key's value, and decodes the value as Get does.
func (d *Dict) executeAndDecode(ctx context.Context, op, key string, step *pbStep, into any) (found bool, err error) {
	if err = checkVariable(op, into); err != nil {
		return false, err
	}
	result, err := d.step(ctx, op, key, step)
	if err != nil || !result.Found {
		return false, err
	}
	err = decodeValue(op, key, result.GetEntry().GetValue(), into)
	if fail, is := err.(*Error); is {
		fail.changed = true
	}
	return true, err
}

// Add adds delta to an integer and returns the sum. A missing key counts as 0, and Expire applies only in that case. Errors: FailedPrecondition if the value is
// not an integer, InvalidArgument if the sum overflows 64 bits, NotFound if the key is missing and IfPresent is given.
func (d *Dict) Add(ctx context.Context, key string, delta int64, options ...DictOption) (int64, error) {
	sum, err := d.add(ctx, key, &pbDictAdd{Delta: &pbDictAdd_Integer{Integer: delta}}, options)
	return sum.GetInteger(), err
}

// AddFloat is like Add, but for finite floats. A stored integer of up to 2^53 becomes a float.
func (d *Dict) AddFloat(ctx context.Context, key string, delta float64, options ...DictOption) (float64, error) {
	sum, err := d.add(ctx, key, &pbDictAdd{Delta: &pbDictAdd_Real{Real: delta}}, options)
	return sum.GetReal(), err
}

func (d *Dict) add(ctx context.Context, key string, add *pbDictAdd, options []DictOption) (*pbValue, error) {
	add.Key = []byte(key)
	step, fail := d.newAddStep(add, options)
	if fail != nil {
		return nil, fail.of("dict_add", nil, nil)
	}
	result, err := d.step(ctx, "dict_add", key, step)
	return result.GetSum(), err
}

func (d *Dict) newAddStep(add *pbDictAdd, options []DictOption) (*pbStep, *Error) {
	resolved, fail := d.resolveOptions(options)
	add.ExpireMs = resolved.expireMs
	if delta := add.GetReal(); math.IsNaN(delta) || math.IsInf(delta, 0) {
		fail = failf(InvalidArgument, "adding %v would destroy the number at %q; nothing was changed: add a finite number", delta, add.Key)
	}
	switch resolved.only {
	case pbRefusal_REFUSAL_ABSENT:
		return &pbStep{Step: &pbStep_DictAddIfPresent{DictAddIfPresent: add}}, fail
	case pbRefusal_REFUSAL_VERSION:
		fail = failf(InvalidArgument, "Add does not accept IfVersion: use Put or Update")
	case pbRefusal_REFUSAL_PRESENT:
		fail = failf(InvalidArgument, "Add does not accept IfAbsent: use Put")
	}
	return &pbStep{Step: &pbStep_DictAdd{DictAdd: add}}, fail
}

// Renew resets an entry's time to live, and decodes its value as Get does.
func (d *Dict) Renew(ctx context.Context, key string, expire time.Duration, into any) (found bool, err error) {
	expireMs, fail := ttlMilliseconds("the expiry of Renew", expire)
	if fail != nil {
		return false, fail.of("dict_renew", nil, nil)
	}
	return d.executeAndDecode(ctx, "dict_renew", key, &pbStep{Step: &pbStep_DictRenew{DictRenew: &pbDictRenew{Key: []byte(key), ExpireMs: expireMs}}}, into)
}

// TTL returns an entry's remaining time to live, or 0 if it never expires.
func (d *Dict) TTL(ctx context.Context, key string) (left time.Duration, found bool, err error) {
	entry, found, err := d.Entry(ctx, key)
	return entry.Left, found, err
}

// Persist removes an entry's expiry, and reports whether the key exists.
func (d *Dict) Persist(ctx context.Context, key string) (found bool, err error) {
	return d.executeAndDecode(ctx, "dict_renew", key, &pbStep{Step: &pbStep_DictRenew{DictRenew: &pbDictRenew{Key: []byte(key)}}}, nil)
}

// Len returns the number of entries that have not expired.
func (d *Dict) Len(ctx context.Context) (uint64, error) {
	found, err := d.inspect(ctx)
	return found.GetDict().GetEntries(), err
}

// Clear removes all existing keys, with one atomic request to each part of the dictionary. Keys that other clients add concurrently may remain.
func (d *Dict) Clear(ctx context.Context) error {
	defer d.grid.near.invalidateRegion(d.region)
	for at := (partSelector{}); ; { // walking the hash ranges in order also covers parts that split meanwhile
		_, region, err := d.stepInRegion(ctx, "dict_clear", at, &pbStep{Step: &pbStep_DictClear{DictClear: new(pbDictClear)}}, nil)
		if err != nil || region.hashes.last == allHashes.last {
			return err
		}
		at.hash = region.hashes.last + 1
	}
}

// A DictEntry is an entry returned by Entry, All or Scan.
type DictEntry struct {
	Key     string
	Left    time.Duration // remaining time to live, or 0 if the entry never expires
	Version uint64        // changes whenever the value is stored; never 0 for an existing entry
	value   *pbValue
}

func newDictEntry(key string, from *pbDictEntry) DictEntry {
	return DictEntry{key, fromMs(from.GetLeftMs()), from.GetVersion(), from.GetValue()}
}

// Decode decodes the entry's value as Get does.
func (e *DictEntry) Decode(into any) error { return decodeValue("dict_scan", e.Key, e.value, into) }

// All iterates over the entries, fetching about 64 KB per request. Every key that exists throughout the iteration is returned exactly once, even if the
// dictionary is modified concurrently. Iteration stops at the first error.
//
//	for entry, err := range sessions.All(ctx) {
func (d *Dict) All(ctx context.Context) iter.Seq2[DictEntry, error] {
	return d.Scan(ctx, "")
}

// Scan is like All, for the keys that start with prefix. The nodes filter the entries, but they have to inspect all of them.
func (d *Dict) Scan(ctx context.Context, prefix string) iter.Seq2[DictEntry, error] {
	return func(yield func(DictEntry, error) bool) { d.scan(ctx, prefix, false, yield) }
}

// Keys is like Scan, but does not transfer the values.
func (d *Dict) Keys(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		d.scan(ctx, prefix, true, func(e DictEntry, err error) bool { return yield(e.Key, err) })
	}
}

// A scanRange has the keys that a scan has yet to return: those with these hashes, from the cursor on.
type scanRange struct {
	hashRange
	cursor uint64
}

// scan walks the hash ranges in order. The halves of a split part keep its slots, so both continue at the same cursor.
func (d *Dict) scan(ctx context.Context, prefix string, onlyKeys bool, yield func(DictEntry, error) bool) {
	for pending := []scanRange{{allHashes, 0}}; len(pending) > 0; {
		r, scanned := pending[len(pending)-1], hashRange{}
		response, err := d.query(ctx, "dict_scan", partSelector{hash: r.first}, func(region *partRegion) *pbRequest {
			scanned = region.hashes
			return &pbRequest{Op: &pbRequest_DictScan{DictScan: &pbDictScan{Part: region.part, From: r.cursor, OnlyKeys: onlyKeys, Prefix: []byte(prefix)}}}
		}, func(r *pbResponse) bool { return r.GetDictScan() != nil })
		if isMissing(err) {
			return
		}
		if err != nil {
			yield(DictEntry{}, err)
			return
		}
		if pending = pending[:len(pending)-1]; scanned.last < r.last {
			pending = append(pending, scanRange{hashRange{scanned.last + 1, r.last}, r.cursor})
			r.last = scanned.last
		}
		if r.cursor = response.GetDictScan().Next; r.cursor > 0 {
			pending = append(pending, r)
		}
		for _, e := range response.GetDictScan().Entries {
			if scanned != r.hashRange && !r.contains(crc32.ChecksumIEEE(e.Key)) { // a restore has undone a split
				continue
			}
			if !yield(newDictEntry(string(e.Key), e), nil) {
				return
			}
		}
	}
}

// ---- rate limits ----

// A Limiter enforces a rate limit per key.
type Limiter struct {
	dictBase
	limit  uint32
	per    time.Duration
	strict bool
}

// An Allowance is the result of a Limiter check.
type Allowance struct {
	Allowed    bool          // if false, nothing was counted
	Left       uint32        // number of further events allowed now
	RetryAfter time.Duration // time until the request would be allowed, unless other clients use up the limit first
}

// Limiter returns a per-key rate limiter. It allows at most `limit` events in any period. Options: TokenBucket, DictSize, DictNodes.
//
//	answer, err := grid.Limiter("logins", 10, time.Minute).Allow(ctx, address)
func (g *Grid) Limiter(name string, limit uint32, per time.Duration, options ...DictOption) *Limiter {
	l := &Limiter{dictBase: newDictBase(g, name, false, 0, options), limit: limit, per: per, strict: true}
	wantsStrict := false
	for _, o := range options {
		l.strict, wantsStrict = l.strict && !o.bucket, wantsStrict || o.strict
		if o.expire != nil {
			g.warnOnce("Expire", "is ignored by a Limiter, whose keys expire by themselves: remove it")
		}
	}
	if wantsStrict && !l.strict {
		l.invalid = failf(InvalidArgument, "a Limiter cannot have both StrictLimit and TokenBucket: pass one of them")
	}
	return l
}

// Allow counts one event if the limit permits it.
func (l *Limiter) Allow(ctx context.Context, key string) (Allowance, error) {
	return l.AllowN(ctx, key, 1)
}

// AllowN counts `count` events if the limit permits all of them, and otherwise none.
func (l *Limiter) AllowN(ctx context.Context, key string, count uint32) (Allowance, error) {
	allow, fail := l.newAllow(key, count)
	if fail != nil {
		return Allowance{}, fail.of("dict_allow", nil, nil)
	}
	step := &pbStep{Step: &pbStep_DictAllow{DictAllow: allow}}
	if l.strict {
		step.Step = &pbStep_DictAllowStrict{DictAllowStrict: allow}
	}
	result, err := l.step(ctx, "dict_allow", key, step)
	return newAllowance(result.GetAllowance()), err
}

// Peek reports whether Allow would succeed, without counting anything.
func (l *Limiter) Peek(ctx context.Context, key string) (Allowance, error) {
	return l.PeekN(ctx, key, 1)
}

// PeekN reports whether AllowN would succeed, without counting anything.
func (l *Limiter) PeekN(ctx context.Context, key string, count uint32) (Allowance, error) {
	allow, fail := l.newAllow(key, count)
	if fail != nil {
		return Allowance{}, fail.of("dict_peek", nil, nil)
	}
	response, err := l.query(ctx, "dict_peek", partSelector{key: key}, func(region *partRegion) *pbRequest {
		return &pbRequest{Op: &pbRequest_DictPeek{DictPeek: &pbDictPeek{Part: region.part, Allow: allow, Strict: l.strict}}}
	}, func(r *pbResponse) bool { return r.GetDictPeek() != nil })
	if isMissing(err) && count <= l.limit {
		return Allowance{true, l.limit, 0}, nil
	}
	return newAllowance(response.GetDictPeek()), err
}

func (l *Limiter) newAllow(key string, count uint32) (*pbDictAllow, *Error) {
	periodMs, fail := ttlMilliseconds("the period of a Limiter", l.per)
	return &pbDictAllow{Key: []byte(key), Count: count, Limit: l.limit, PeriodMs: periodMs}, fail
}

func newAllowance(a *pbAllowance) Allowance {
	return Allowance{a.GetAllowed(), a.GetLeft(), fromMs(a.GetRetryAfterMs())}
}

// ---- shared by Dict and Limiter ----

// A dictBase is the dictionary underlying a Dict or a Limiter.
type dictBase struct {
	structure
	expire *time.Duration
}

func newDictBase(g *Grid, name string, cache bool, size uint64, options []DictOption) dictBase {
	e := dictBase{structure: g.newStructure(dictPrefix, name)}
	e.size, e.dict = size, &pbDictOptions{Cache: cache}
	for _, o := range options {
		if o.expire != nil {
			e.expire = o.expire
		}
		if o.only != 0 || o.keepExpiry {
			e.invalid = failf(InvalidArgument, "Dict, Cache and Limiter do not accept a condition or KeepExpiry: pass it to each Put")
		}
		if o.size > 0 {
			e.size = o.size
		}
		if o.nodes == AllNodes {
			o.nodes = len(g.nodes)
		}
		if o.nodes != 0 {
			e.dict.Parts = uint32(o.nodes)
		}
	}
	return e
}

// ttlMilliseconds converts a duration that must be positive. subject names it in an error.
func ttlMilliseconds(subject string, after time.Duration) (uint64, *Error) {
	if after <= 0 {
		return 0, failf(InvalidArgument, "%v is not a valid expiry duration", after)
	}
	return uint64((after-1)/time.Millisecond) + 1, checkUnit(subject, after)
}

// callOptions are the combined options of one call.
type callOptions struct {
	expireMs, version uint64
	only              pbRefusal
	keepExpiry        bool
}

// resolveOptions resolves the options of a call, falling back to the dictionary's defaults.
func (e *dictBase) resolveOptions(options []DictOption) (resolved callOptions, fail *Error) {
	expire := e.expire
	for _, o := range options {
		if o.expire != nil {
			expire = o.expire
		}
		if o.size != 0 || o.nodes != 0 || o.strict || o.bucket {
			e.grid.warnOnce("DictSize, DictNodes, StrictLimit or TokenBucket", "is ignored by a call on keys: pass it to Dict, Cache or Limiter")
		}
		if o.only != 0 {
			if resolved.only != 0 && (resolved.only != o.only || resolved.version != o.version) {
				return resolved, failf(InvalidArgument, "a call can have only one condition: pass one of IfAbsent, IfPresent and IfVersion")
			}
			resolved.only, resolved.version = o.only, o.version
		}
		resolved.keepExpiry = resolved.keepExpiry || o.keepExpiry
	}
	if expire != nil {
		resolved.expireMs, fail = ttlMilliseconds("the duration of Expire", *expire)
	}
	return resolved, fail
}

// toError converts the refusal of a step to an error for the caller. byVersion is true if the step required a version.
func (r refusalError) toError(key string, byVersion bool) *Error {
	if byVersion && (pbRefusal(r) == pbRefusal_REFUSAL_PRESENT || pbRefusal(r) == pbRefusal_REFUSAL_ABSENT) {
		r = refusalError(pbRefusal_REFUSAL_VERSION)
	}
	switch pbRefusal(r) {
	case pbRefusal_REFUSAL_PRESENT:
		return failf(AlreadyExists, "there is a key %q already", key)
	case pbRefusal_REFUSAL_ABSENT:
		return failf(NotFound, "there is no key %q", key)
	case pbRefusal_REFUSAL_VERSION:
		fail := failf(Aborted, "the entry %q has changed since its version was read", key)
		fail.Err = ErrVersionMismatch
		return fail
	case pbRefusal_REFUSAL_TYPE:
		return failf(FailedPrecondition, "the value of %q has another type; nothing was changed: Add needs an integer; AddFloat converts one up to 2^53", key)
	case pbRefusal_REFUSAL_RANGE:
		return failf(InvalidArgument, "the sum at %q does not fit into 64 bits, or is not finite; nothing was changed", key)
	}
	return failf(FailedPrecondition, "the node refused it (%v); nothing was changed", pbRefusal(r))
}

// step executes a step on a key, and converts a refusal to an Error.
func (e *dictBase) step(ctx context.Context, op, key string, step *pbStep) (*pbStepResult, error) {
	return e.conditionalStep(ctx, op, key, step, false)
}

func (e *dictBase) conditionalStep(ctx context.Context, op, key string, step *pbStep, byVersion bool) (*pbStepResult, error) {
	result, err := e.structure.step(ctx, op, partSelector{key: key}, step, nil)
	e.grid.near.invalidate(e.region, key)
	if err == nil {
		return result, nil
	}
	if reason, ok := errors.AsType[refusalError](err); ok {
		err = reason.toError(key, byVersion).of(op, nil, nil)
	}
	return nil, err
}

func (e *dictBase) String() string { return fmt.Sprintf("dictionary %s", e.name) }
