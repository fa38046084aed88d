// Package historytest builds histories for testing the checkers: small scripted ones ([Builder]) and
// random ones from a correct model store ([Random]).
package historytest

import (
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/history"
)

// OpDuration is the duration of each scripted operation, and the gap between two operations.
const OpDuration = time.Millisecond

// Key is the item that all scripted operations access.
var Key = history.Key{Bucket: "b", Partition: "k"}

// Builder builds the history of one item with three owners. By default, operations are sequential,
// use a strict quorum and succeed. Tests modify the returned operations to deviate from that.
type Builder struct {
	run          history.Run
	ops          []*history.Op
	opsByWriteID map[history.WriteID]*history.Op
	now          time.Duration
}

// New returns an empty Builder for a bucket with the given policy.
func New(policy history.Policy) *Builder {
	return &Builder{
		run:          history.Run{Buckets: map[string]history.Bucket{Key.Bucket: {Policy: policy, N: 3}}},
		opsByWriteID: map[history.WriteID]*history.Op{},
	}
}

func (s *Builder) add(op history.Op) *history.Op {
	op.Index, op.Key, op.Outcome, op.Attempts, op.Quorum, op.Strict = len(s.ops), Key, history.Done, 1, 2, true
	op.Start, op.End = s.now, s.now+OpDuration
	s.now += 2 * OpDuration
	s.ops = append(s.ops, &op)
	s.opsByWriteID[op.Write] = &op
	return &op
}

func (s *Builder) write(op history.Op, id string, saw []string) *history.Op {
	op.Write, op.Acks = history.WriteID(id), 2
	for _, x := range saw {
		op.ContextWrites = append(op.ContextWrites, history.WriteID(x))
	}
	op.Blind = len(saw) == 0 && !op.ReplacesAll
	op.Dot = causal.Dot{Actor: 1, HLC: causal.HLC(100 * (len(s.ops) + 1))}
	return s.add(op)
}

// Put adds a write with the given ID, whose causal context covers the writes in saw.
func (s *Builder) Put(id string, saw ...string) *history.Op {
	return s.write(history.Op{Kind: history.Put, Value: "value " + id}, id, saw)
}

// Delete adds a delete. If saw is empty, it has no context, so the server reads the item first.
func (s *Builder) Delete(id string, saw ...string) *history.Op {
	return s.write(history.Op{Kind: history.Delete, ReplacesAll: len(saw) == 0}, id, saw)
}

// Set adds a put that replaces the versions that the server reads first.
func (s *Builder) Set(id string) *history.Op {
	return s.write(history.Op{Kind: history.Put, Value: "value " + id, ReplacesAll: true}, id, nil)
}

// Read adds a read that returns the given writes. Reads use a different session than writes.
func (s *Builder) Read(ids ...string) *history.Op {
	return s.add(history.Op{Kind: history.Read, Session: 1, Versions: s.Versions(ids...)})
}

// Versions returns the versions that the given writes created.
func (s *Builder) Versions(ids ...string) (out []history.Version) {
	for _, id := range ids {
		v := history.Version{Write: history.WriteID(id), Value: "value " + id}
		if op := s.opsByWriteID[v.Write]; op != nil {
			v.Dot, v.Value, v.Tombstone = op.Dot, op.Value, op.Kind == history.Delete
		}
		out = append(out, v)
	}
	return out
}

// SetFinalState sets the final state to the given writes, both in the three owners' replicas and in
// the final read. The final read is empty if all the writes are deletes.
func (s *Builder) SetFinalState(ids ...string) *history.FinalState {
	vs := s.Versions(ids...)
	f := history.FinalState{Key: Key, Read: vs}
	if !slices.ContainsFunc(vs, func(v history.Version) bool { return !v.Tombstone }) {
		f.Read = nil
	}
	for _, node := range []string{"n1", "n2", "n3"} {
		c := history.ReplicaState{Node: node, Owner: true, Versions: vs}
		for _, id := range ids {
			c.State = append(c.State, id...)
		}
		f.Copies = append(f.Copies, c)
	}
	s.run.Finals = []history.FinalState{f}
	return &s.run.Finals[0]
}

// History returns the history built so far. Later calls on the Builder may modify it.
func (s *Builder) History() *history.Run {
	s.run.Ops = nil
	for _, op := range s.ops {
		s.run.Ops = append(s.run.Ops, *op)
	}
	slices.SortStableFunc(s.run.Ops, func(a, b history.Op) int { return int(a.End - b.End) })
	return &s.run
}

// Case is a history with the result expected from a checker.
type Case struct {
	Name   string
	Policy history.Policy // defaults to history.Siblings
	Build  func(s *Builder)
	// Want is a substring of the first violation, or empty if no violation is expected.
	Want string
	Edit func(run *history.Run) // optionally modifies the finished history
}

// UseFallback makes op a sloppy operation whose quorum included a fallback.
func UseFallback(op *history.Op) { op.Strict, op.Fallbacks = false, min(op.Acks, 1) }
