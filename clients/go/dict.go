// SPDX-License-Identifier: Apache-2.0

package mcomp

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// A Dict keeps values under keys, for sessions, counters and caches. Programs in all languages share it. Any number of goroutines may use it.
//
//	sessions := grid.Dict("sessions")
//	err := sessions.Put(ctx, "ana", Cart{Items: []int{3, 7}})
//	var cart Cart
//	found, err := sessions.Get(ctx, "ana", &cart)
//
// Each call on one key takes effect at one instant, and once, also when a server is killed. If it fails and Unchanged says no, it may have happened. Keys have
// 1 to 1024 bytes; Python and JavaScript see those that are not UTF-8 as bytes. Values are stored with their type,
// in up to 1 MiB: strings, []byte, integers and floats as such, and everything else as encoding/json writes it. Strings must be valid UTF-8.
type Dict struct{ entries }

// A DictOption changes what Dict, Cache, Put and Add do by default.
type DictOption struct {
	expire *time.Duration
	size   uint64
	nodes  int
	strict bool
	only   pbRefusal // what a Put must not meet
}

// Expire lets entries end after this time. Given to Dict or Cache, it holds for all that this Dict stores.
func Expire(after time.Duration) DictOption { return DictOption{expire: &after} }

// DictSize gives a new dictionary so many bytes, on all its nodes together. By default it gets a sixteenth of the free memory of each, from 1 to 256 MiB, and
// grows.
func DictSize(bytes uint64) DictOption { return DictOption{size: bytes} }

// AllNodes is for DictNodes.
const AllNodes = -1

// DictNodes spreads a new dictionary over so many nodes, for more room and speed than one has. Programs that open it later need not know.
func DictNodes(count int) DictOption { return DictOption{nodes: count} }

// For Put: else it fails with AlreadyExists, or with NotFound.
var (
	IfAbsent  = DictOption{only: pbRefusal_REFUSAL_PRESENT}
	IfPresent = DictOption{only: pbRefusal_REFUSAL_ABSENT}
)

// StrictLimit makes a Limiter allow at most its limit in any period. Servers of version 0.3 answer with Unimplemented.
var StrictLimit = DictOption{strict: true}

// Dict is the dictionary of this name, which is made when it is first used.
func (g *Grid) Dict(name string, options ...DictOption) *Dict {
	return &Dict{newEntries(g, name, false, 0, options)}
}

// Cache is a dictionary of so many bytes that drops entries that are seldom read when it is full. size 0: as for Dict.
func (g *Grid) Cache(name string, size uint64, options ...DictOption) *Dict {
	return &Dict{newEntries(g, name, true, size, options)}
}

// Get stores the value in the variable that `into` points to, and reports whether there is such a key. If there is none, the variable stays as it is.
//
// A string goes to a string, []byte to []byte, and a number to each type of number that it fits. Everything else is decoded as by json.Unmarshal. An *any gets
// a string, []byte, int64, float64, or what encoding/json makes, except that integers beyond 2^53 within JSON stay exact: they become int64, uint64 or
// json.Number, whichever fits first. into nil: only look.
func (d *Dict) Get(ctx context.Context, key string, into any) (found bool, err error) {
	response, err := d.ask(ctx, "dict_get", spot{key: key}, func(part *pbPart) *pbRequest {
		return &pbRequest{Op: &pbRequest_DictGet{DictGet: &pbDictGet{Part: part, Key: []byte(key)}}}
	}, func(r *pbResponse) bool { return r.GetDictGet() != nil })
	if err != nil || response.GetDictGet().Entry == nil {
		return false, err
	}
	return true, decodeValue("dict_get", key, response.GetDictGet().Entry.Value, into)
}

// Put stores a value, in place of what is there. Options: Expire, IfAbsent, IfPresent.
func (d *Dict) Put(ctx context.Context, key string, value any, options ...DictOption) error {
	put, fail := d.putOf(key, value, options)
	if fail != nil {
		return fail.of("dict_put", nil, nil)
	}
	_, err := d.step(ctx, "dict_put", key, put)
	return err
}

// putOf is the step of Put, in one piece of memory.
func (d *Dict) putOf(key string, value any, options []DictOption) (*pbStep, *Error) {
	encoded, fail := encodeValue(value)
	expireMs, only, wrong := d.settings(options)
	if fail == nil {
		fail = wrong
	}
	whole := new(struct {
		step pbStep
		is   pbStep_DictPut
		put  pbDictPut
	})
	put := &whole.put
	whole.step.Step, whole.is.DictPut = &whole.is, put
	put.Key, put.Value, put.ExpireMs = []byte(key), encoded, expireMs
	switch only {
	case pbRefusal_REFUSAL_PRESENT:
		put.Only = &pbDictPut_IfAbsent{IfAbsent: true}
	case pbRefusal_REFUSAL_ABSENT:
		put.Only = &pbDictPut_IfPresent{IfPresent: true}
	}
	return &whole.step, fail
}

// Delete removes a key, and reports whether it was there.
func (d *Dict) Delete(ctx context.Context, key string) (found bool, err error) {
	return d.Pop(ctx, key, nil)
}

// Pop removes a key, and stores its value as Get does. Only one program gets it. The key is gone also if its value does not fit into the variable.
func (d *Dict) Pop(ctx context.Context, key string, into any) (found bool, err error) {
	remove := &pbDictRemove{Key: []byte(key), WantBefore: into != nil}
	return d.change(ctx, "dict_remove", key, &pbStep{Step: &pbStep_DictRemove{DictRemove: remove}}, into)
}

// change does a step that returns the value of the key, and stores that as Get does.
func (d *Dict) change(ctx context.Context, op, key string, wanted *pbStep, into any) (found bool, err error) {
	if err = checkVariable(op, into); err != nil {
		return false, err
	}
	result, err := d.step(ctx, op, key, wanted)
	if err != nil || !result.Found {
		return false, err
	}
	err = decodeValue(op, key, result.GetEntry().GetValue(), into)
	if fail, is := err.(*Error); is {
		fail.changed = true
	}
	return true, err
}

// Add adds to an integer, and returns the sum. An absent key counts as 0, and only then Expire means something. Errors: FailedPrecondition if the value is no
// integer, InvalidArgument if the sum does not fit into 64 bits.
func (d *Dict) Add(ctx context.Context, key string, delta int64, options ...DictOption) (int64, error) {
	sum, err := d.add(ctx, key, &pbDictAdd{Delta: &pbDictAdd_Integer{Integer: delta}}, options)
	return sum.GetInteger(), err
}

// AddFloat is the same for floats.
func (d *Dict) AddFloat(ctx context.Context, key string, delta float64, options ...DictOption) (float64, error) {
	sum, err := d.add(ctx, key, &pbDictAdd{Delta: &pbDictAdd_Real{Real: delta}}, options)
	return sum.GetReal(), err
}

func (d *Dict) add(ctx context.Context, key string, add *pbDictAdd, options []DictOption) (*pbValue, error) {
	var fail *Error
	if add.ExpireMs, _, fail = d.settings(options); fail != nil {
		return nil, fail.of("dict_add", nil, nil)
	}
	add.Key = []byte(key)
	result, err := d.step(ctx, "dict_add", key, &pbStep{Step: &pbStep_DictAdd{DictAdd: add}})
	return result.GetSum(), err
}

// Renew lets an entry end after this time from now on, and stores its value as Get does.
func (d *Dict) Renew(ctx context.Context, key string, expire time.Duration, into any) (found bool, err error) {
	expireMs, fail := milliseconds(expire)
	if fail != nil {
		return false, fail.of("dict_renew", nil, nil)
	}
	return d.change(ctx, "dict_renew", key, &pbStep{Step: &pbStep_DictRenew{DictRenew: &pbDictRenew{Key: []byte(key), ExpireMs: expireMs}}}, into)
}

// Len is the number of entries. Expired ones are not counted.
func (d *Dict) Len(ctx context.Context) (uint64, error) {
	found, err := d.open(ctx, true)
	return found.GetDict().GetEntries(), err
}

// Clear removes all keys that are there now. Others may put new ones meanwhile, which stay.
func (d *Dict) Clear(ctx context.Context) (err error) {
	d.scan(ctx, true, func(e DictEntry, wrong error) bool {
		if err = wrong; err == nil {
			_, err = d.Delete(ctx, e.Key)
		}
		return err == nil
	})
	return err
}

// A DictEntry is one that All has found.
type DictEntry struct {
	Key   string
	Left  time.Duration // until its end; 0: it has none
	value *pbValue
}

// Decode stores the value as Get does.
func (e *DictEntry) Decode(into any) error { return decodeValue("dict_scan", e.Key, e.value, into) }

// All iterates over the entries, with a request for some 64 KB of them. Each key that is there all the time comes exactly once, even while others change the
// dictionary. The first error ends it.
//
//	for entry, err := range sessions.All(ctx) {
//
// With Go before 1.23, call what it returns with a function that returns false to end.
func (d *Dict) All(ctx context.Context) func(yield func(DictEntry, error) bool) {
	return func(yield func(DictEntry, error) bool) { d.scan(ctx, false, yield) }
}

func (d *Dict) scan(ctx context.Context, onlyKeys bool, yield func(DictEntry, error) bool) {
	homes, err := d.homes(ctx)
	if err != nil {
		yield(DictEntry{}, err)
		return
	}
	for number, more := 0, true; more && number < len(homes); number++ {
		more = d.scanPart(ctx, number, onlyKeys, yield)
	}
}

// scanPart reports whether to go on.
func (d *Dict) scanPart(ctx context.Context, number int, onlyKeys bool, yield func(DictEntry, error) bool) bool {
	for from, more := uint64(0), true; more; more = from > 0 {
		response, err := d.ask(ctx, "dict_scan", spot{number: number}, func(part *pbPart) *pbRequest {
			return &pbRequest{Op: &pbRequest_DictScan{DictScan: &pbDictScan{Part: part, From: from, OnlyKeys: onlyKeys}}}
		}, func(r *pbResponse) bool { return r.GetDictScan() != nil })
		if err != nil {
			yield(DictEntry{}, err)
			return false
		}
		for _, e := range response.GetDictScan().Entries {
			if !yield(DictEntry{string(e.Key), time.Duration(e.LeftMs) * time.Millisecond, e.Value}, nil) {
				return false
			}
		}
		from = response.GetDictScan().Next
	}
	return true
}

// ---- limits ----

// A Limiter is a rate limit for each key.
type Limiter struct {
	entries
	limit  uint32
	per    time.Duration
	strict bool
}

// An Allowance is the answer of a Limiter.
type Allowance struct {
	Allowed    bool          // else nothing was counted
	Left       uint32        // so many more are allowed now
	RetryAfter time.Duration // then it will be allowed, unless others are faster
}

// Limiter returns a rate limit for each key. By default it is a token bucket: limit is the average for a period, and up to twice as many may be allowed within
// one period. Options: StrictLimit, DictSize, DictNodes.
//
//	answer, err := grid.Limiter("logins", 10, time.Minute).Allow(ctx, address)
func (g *Grid) Limiter(name string, limit uint32, per time.Duration, options ...DictOption) *Limiter {
	l := &Limiter{entries: newEntries(g, name, false, 0, options), limit: limit, per: per}
	for _, o := range options {
		l.strict = l.strict || o.strict
	}
	return l
}

// Allow counts one thing, if the limit allows.
func (l *Limiter) Allow(ctx context.Context, key string) (Allowance, error) {
	return l.AllowN(ctx, key, 1)
}

// AllowN counts so many at once, or none.
func (l *Limiter) AllowN(ctx context.Context, key string, count uint32) (Allowance, error) {
	periodMs, fail := milliseconds(l.per)
	if fail != nil {
		return Allowance{}, fail.of("dict_allow", nil, nil)
	}
	allow := &pbDictAllow{Key: []byte(key), Count: count, Limit: l.limit, PeriodMs: periodMs}
	step := &pbStep{Step: &pbStep_DictAllow{DictAllow: allow}}
	if l.strict {
		step.Step = &pbStep_DictAllowStrict{DictAllowStrict: allow}
	}
	result, err := l.step(ctx, "dict_allow", key, step)
	a := result.GetAllowance()
	return Allowance{a.GetAllowed(), a.GetLeft(), time.Duration(a.GetRetryAfterMs()) * time.Millisecond}, err
}

// ---- what both have ----

// Entries are a dictionary.
type entries struct {
	structure
	expire *time.Duration
}

func newEntries(g *Grid, name string, cache bool, size uint64, options []DictOption) entries {
	e := entries{structure: structure{grid: g, name: name, region: dictPrefix + name, size: size, dict: &pbDictOptions{Cache: cache}, known: new(homes)}}
	for _, o := range options {
		if o.expire != nil {
			e.expire = o.expire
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

func milliseconds(after time.Duration) (uint64, *Error) {
	if after <= 0 {
		return 0, failf(InvalidArgument, "%v is no time after which something can end", after)
	}
	return uint64((after-1)/time.Millisecond) + 1, nil
}

// settings are those of a call, or else those of the dictionary.
func (e *entries) settings(options []DictOption) (expireMs uint64, only pbRefusal, fail *Error) {
	expire := e.expire
	for _, o := range options {
		if o.expire != nil {
			expire = o.expire
		}
		if o.only != 0 {
			only = o.only
		}
	}
	if expire != nil {
		expireMs, fail = milliseconds(*expire)
	}
	return expireMs, only, fail
}

// explain is what the caller is told.
func (r refused) explain(key string) *Error {
	switch pbRefusal(r) {
	case pbRefusal_REFUSAL_PRESENT:
		return failf(AlreadyExists, "there is a key %q already", key)
	case pbRefusal_REFUSAL_ABSENT:
		return failf(NotFound, "there is no key %q", key)
	case pbRefusal_REFUSAL_TYPE:
		return failf(FailedPrecondition, "the value of %q has another type; nothing was changed: integers are added to integers, and floats to floats", key)
	case pbRefusal_REFUSAL_RANGE:
		return failf(InvalidArgument, "the sum at %q does not fit into 64 bits; nothing was changed", key)
	}
	return failf(FailedPrecondition, "the node refused it (%v); nothing was changed", pbRefusal(r))
}

// step does something to a key.
func (e *entries) step(ctx context.Context, op, key string, wanted *pbStep) (*pbStepResult, error) {
	result, err := e.structure.step(ctx, op, spot{key: key}, wanted, nil)
	if err == nil {
		return result, nil
	}
	var why refused
	if errors.As(err, &why) {
		err = why.explain(key).of(op, nil, nil)
	}
	return nil, err
}

func (e *entries) String() string { return fmt.Sprintf("dictionary %s", e.name) }
