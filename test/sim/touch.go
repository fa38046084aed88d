package sim

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
)

// touchTTL outlasts every run and clock jump. A touch must therefore have no effect on the history,
// and the checkers report one that revives, hides or duplicates a version.
const touchTTL = 1000 * time.Hour

// touch is an acknowledged TTL update of one version.
type touch struct {
	key         history.Key
	dot         causal.Dot
	expiresAtMs int64
}

// addTouchSessions adds a session that touches the contended items of each bucket. It omits
// linearizable buckets, in which a touch is an ordinary write.
func (p *Plan) addTouchSessions(rng *rand.Rand) {
	for _, b := range p.Buckets {
		if b.Policy == history.Linear {
			continue
		}
		p.Sessions = append(p.Sessions, Session{
			Bucket: b.Name, Touches: true, Strict: oneIn(rng, 2), W: 1 + rng.IntN(2),
			ThinkTime: (p.Duration - p.ClientPause) / 100, Timeout: time.Second,
		})
	}
}

func (s *session) touch(key history.Key) {
	ctx, cancel := context.WithTimeout(context.Background(), s.Timeout)
	defer cancel()
	id := s.requestID()
	resp, err := s.kv().Touch(ctx, &pb.TouchRequest{
		Bucket: s.Bucket, Key: keyOf(key), RequestId: id[:],
		Ttl:     &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: touchTTL.Milliseconds()}},
		Options: &pb.WriteOptions{W: s.consistencyLevel(s.W), Mode: quorumMode(s.Strict)},
	})
	dot := dotOf(resp.GetDot())
	s.log.trace.add(clientHost, "session %d: touch %v at W=%d, dot %v, error: %v", s.index, key, s.W, dot, err)
	if err == nil {
		s.touches = append(s.touches, touch{key, dot, resp.GetExpiresAtMs()})
	}
}

// checkTouches checks that each owner that still has an attempt of a touched write also has that touch
// or a later one. All touches set the same TTL, so a later touch never shortens a version's life.
func (r *run) checkTouches() {
	tally := r.coverage.Tally(touchChecker)
	copies := map[history.Key][]history.ReplicaState{}
	for _, final := range r.result.History.Finals {
		copies[final.Key] = final.Copies
	}
	writes := r.writesByDot()
	lwwOps := map[history.Key][]history.Op{}
	for _, op := range r.log.Ops() {
		if r.result.History.Buckets[op.Key.Bucket].Policy == history.LWW {
			lwwOps[op.Key] = append(lwwOps[op.Key], op)
		}
	}
	for _, t := range r.touches {
		for _, c := range copies[t.key] {
			if !c.Owner {
				continue
			}
			expiresAtMs, excuse := t.expiryAt(c, writes[t.dot], lwwOps[t.key])
			if r.in.disksLost > 0 {
				excuse = history.LostDisk
			} else if r.inMemoryBucket(t.key) && r.in.crashes > 0 {
				excuse = history.MemoryCrash
			}
			if tally.Count(excuse, 1); excuse == history.NoExcuse && expiresAtMs < t.expiresAtMs {
				r.addViolation("%s has version %v of %v without its acknowledged touch", c.Node, t.dot, t.key)
			}
		}
	}
}

// writesByDot returns the write of each dot that a client has seen.
func (r *run) writesByDot() map[causal.Dot]history.WriteID {
	writes := map[causal.Dot]history.WriteID{}
	for _, op := range r.log.Ops() {
		writes[op.Dot] = op.Write
		for _, v := range op.Versions {
			writes[v.Dot] = v.Write
		}
	}
	return writes
}

// replacedBetweenAttempts excuses a duplicate under last-write-wins if the touched attempt was gone when it arrived.
// Package lww checks that the write which replaced that attempt began before the call returned.
const replacedBetweenAttempts history.Excuse = "replaced between two attempts"

// expiryAt returns the time at which the touched write, whose ID may be unknown, expires on a replica. lwwOps holds
// the item's operations if it is in a last-write-wins bucket.
func (t touch) expiryAt(c history.ReplicaState, write history.WriteID, lwwOps []history.Op) (ms int64, _ history.Excuse) {
	state, _ := causal.DecodeState(c.State) // fails only for a replica without versions
	for _, v := range state.Versions {
		if v.Dot == t.dot || history.IDOf(v.RequestID) == write {
			if slices.ContainsFunc(lwwOps, func(op history.Op) bool {
				return op.Write != write && op.Dot.Compare(t.dot) > 0 && op.Dot.Compare(v.Dot) < 0
			}) {
				return v.ExpiresAt.Millis(), replacedBetweenAttempts
			}
			return v.ExpiresAt.Millis(), history.NoExcuse
		}
	}
	if write == "" {
		return 0, history.UnknownDot
	}
	return 0, "replaced by another write"
}
