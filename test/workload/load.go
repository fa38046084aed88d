// Package workload runs clients against a cluster and records their history, while the caller
// injects faults, restarts nodes or upgrades them. Upgrade tests also build it with the client
// library of an earlier release, so it must use only APIs that exist in that release.
package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
)

// The names of the workload's buckets, and their replication factor.
const (
	SiblingsBucket = "load-siblings"
	LWWBucket      = "load-lww"
	Replicas       = 3
)

// Buckets returns the settings of the workload's buckets, for history.Run.
func Buckets() map[string]history.Bucket {
	return map[string]history.Bucket{
		SiblingsBucket: {Policy: history.Siblings, N: Replicas},
		LWWBucket:      {Policy: history.LWW, N: Replicas},
	}
}

// Profile selects a session's bucket and consistency levels.
type Profile struct {
	Bucket string
	Strict bool
	R, W   int
	// SingleWriter makes the session the only writer of its item, instead of sharing items.
	SingleWriter bool
	// Tokens, if not nil, gives the session a session token for its single-item calls.
	Tokens TokenSource
}

// TokenSource creates session tokens. It is an interface because this package must also compile
// with the oldest supported client, which has no session tokens.
type TokenSource interface {
	// NewToken returns the option that makes a call part of a new session.
	NewToken(*client.Client) client.CallOption
}

// Profiles covers strict and sloppy quorums of one replica, a majority and all replicas.
var Profiles = []Profile{
	{Bucket: SiblingsBucket, Strict: true, R: 2, W: 2},
	{Bucket: SiblingsBucket, R: 2, W: 2},
	{Bucket: LWWBucket, Strict: true, R: 2, W: 2},
	{Bucket: SiblingsBucket, Strict: true, R: 2, W: 2, SingleWriter: true},
	{Bucket: SiblingsBucket, R: 1, W: 1},
	{Bucket: LWWBucket, R: 2, W: 2},
	{Bucket: SiblingsBucket, Strict: true, R: 1, W: 3},
	{Bucket: LWWBucket, Strict: true, R: 2, W: 2, SingleWriter: true},
	{Bucket: SiblingsBucket, Strict: true, R: 3, W: 1},
	{Bucket: LWWBucket, R: 1, W: 1},
}

// Options configures the workload.
type Options struct {
	// Sessions is the number of clients. Profiles are assigned to them round-robin.
	Sessions int
	Profiles []Profile
	// ThinkTime is the mean pause between two actions of a session.
	ThinkTime time.Duration
	Seed      uint64
	// Timeout bounds one call, which may try several nodes. An operation retries failed calls until
	// it reaches the attempt limit or retryTimeout.
	Timeout     time.Duration
	MaxAttempts int
	// FirstAttempt and RetryAttempt, if set, are the two forms of client.WithAttempt, which the oldest
	// supported client lacks. Three sessions in four use them. Set them only if all nodes have feature level 13.
	FirstAttempt, RetryAttempt client.CallOption
	// IsStale, if set, returns client.Result.Stale, which the client of release 0.8 lacks. The checkers then hold
	// sloppy requests to history.Op.NeedsOwners, so set it only if no node runs that release.
	IsStale func(*client.Result) bool
	// ClientOptions holds the options for opening each client.
	ClientOptions []client.Option
	// Optional callbacks that run after each failed call and after each operation. They must be
	// safe for concurrent use.
	OnCallFailure func(*history.Op, error)
	OnOpEnd       func(*history.Op)
}

const (
	// itemsPerGroup is the number of items in a group. They share a partition key, so that one query
	// reads them all.
	itemsPerGroup = 4
	// numGroups is the number of partition keys in use per bucket at a time.
	numGroups = 12
	// writesPerItem is the number of writes after which an item is replaced by a new one. Causal
	// histories grow with each overwrite, which reduces write throughput.
	writesPerItem = 60
)

// keyPool is the set of items that the sessions of a bucket share. Items are replaced after about
// writesPerItem writes.
type keyPool struct {
	bucket        string
	writesByGroup [numGroups]atomic.Int64 // write count of each group
	registers     sync.Map                // session index -> history.Key of its current register
}

// pickGroup returns the partition key of a random group and adds writes to its write count.
func (p *keyPool) pickGroup(rng *rand.Rand, writes int64) string {
	return p.partitionOf(rng.IntN(numGroups), writes)
}

// partitionOf returns the current partition key of group g and adds writes to its write count.
func (p *keyPool) partitionOf(g int, writes int64) string {
	n := p.writesByGroup[g].Add(writes)
	return fmt.Sprintf("p%d.%d", g, n/(itemsPerGroup*writesPerItem))
}

func sortKey(i int) string { return fmt.Sprintf("s%d", i) }

// groupKeys returns the items of the group with the given partition key.
func (p *keyPool) groupKeys(partition string) (keys []history.Key) {
	for i := range itemsPerGroup {
		keys = append(keys, history.Key{Bucket: p.bucket, Partition: partition, Sort: sortKey(i)})
	}
	return keys
}

// pickBatch returns the items of a random group or, with spread, one item each of several groups.
// It counts one write per item.
func (p *keyPool) pickBatch(rng *rand.Rand, spread bool) (keys []history.Key) {
	if !spread {
		return p.groupKeys(p.pickGroup(rng, itemsPerGroup))
	}
	first := rng.IntN(numGroups)
	for i := range itemsPerGroup {
		partition := p.partitionOf((first+i)%numGroups, 1)
		keys = append(keys, history.Key{Bucket: p.bucket, Partition: partition, Sort: sortKey(i)})
	}
	return keys
}

// pickItem returns a random item and adds writes to its group's write count.
func (p *keyPool) pickItem(rng *rand.Rand, writes int64) history.Key {
	return history.Key{Bucket: p.bucket, Partition: p.pickGroup(rng, writes), Sort: sortKey(rng.IntN(itemsPerGroup))}
}

// pickRegister returns a random single-writer item, if there is one.
func (p *keyPool) pickRegister(rng *rand.Rand) (key history.Key, ok bool) {
	n := 0
	p.registers.Range(func(_, k any) bool {
		if n++; rng.IntN(n) == 0 {
			key, ok = k.(history.Key), true
		}
		return true
	})
	return key, ok
}

// Load is a running workload.
type Load struct {
	// StartTime is the origin of the operations' timestamps.
	StartTime time.Time

	opts     Options
	recorder *history.Recorder
	sessions []*session
	wg       sync.WaitGroup
	stop     context.CancelFunc
}

// Start creates the buckets, opens a client for each session and starts the workload.
func Start(ctx context.Context, addrs []string, o Options) (*Load, error) {
	if err := createBuckets(ctx, addrs, o.ClientOptions); err != nil {
		return nil, err
	}
	pools := make(map[string]*keyPool)
	for name := range Buckets() {
		pools[name] = &keyPool{bucket: name}
	}
	l := &Load{opts: o}
	for i := range o.Sessions {
		cl, err := client.Open(ctx, addrs, o.ClientOptions...)
		if err != nil {
			l.close()
			return nil, fmt.Errorf("open the client of session %d: %w", i, err)
		}
		p := o.Profiles[i%len(o.Profiles)]
		l.sessions = append(l.sessions, &session{
			Profile: p, index: i, historyID: i, pool: pools[p.Bucket], load: l, client: cl,
			rng: rand.New(rand.NewPCG(o.Seed, uint64(i)+1)), lastWriteContext: map[history.Key]causalContext{},
		})
	}
	l.StartTime = time.Now()
	l.recorder = history.NewRecorder(func() time.Duration { return time.Since(l.StartTime) })
	working, stop := context.WithCancel(ctx)
	l.stop = stop
	for _, s := range l.sessions {
		l.wg.Go(func() { s.run(working) })
	}
	return l, nil
}

// maxCreateAttempts bounds the attempts to create a bucket. A newly bootstrapped cluster may not
// have all its members yet.
const maxCreateAttempts = 20

func createBuckets(ctx context.Context, addrs []string, opts []client.Option) error {
	cl, err := client.Open(ctx, addrs, opts...)
	if err != nil {
		return err
	}
	defer func() { _ = cl.Close() }() // Close never fails
	for name, b := range Buckets() {
		want := client.Bucket{Name: name, N: b.N, Conflict: client.ConflictSiblings}
		if b.Policy == history.LWW {
			want.Conflict = client.ConflictLWW
		}
		for try := 1; ; try++ {
			_, _, err := cl.CreateBucket(ctx, want)
			if err == nil {
				break
			}
			if try == maxCreateAttempts || ctx.Err() != nil {
				return fmt.Errorf("make bucket %s: %w", name, err)
			}
			time.Sleep(500 * time.Millisecond)
		}
	}
	return nil
}

// Recorder returns the workload's recorder, so that other workloads can add to the same history.
func (l *Load) Recorder() *history.Recorder { return l.recorder }

// Finish waits for operations in flight, closes the clients and returns the history.
func (l *Load) Finish() []history.Op {
	l.stop()
	l.wg.Wait()
	l.close()
	return l.recorder.Ops()
}

func (l *Load) close() {
	for _, s := range l.sessions {
		_ = s.client.Close() // Close never fails
	}
}
