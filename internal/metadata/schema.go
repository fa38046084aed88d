package metadata

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Bucket schemas
//
// A schema is a compare-and-set register. Its Paxos state is part of the bucket entry, and merges
// independently of the other settings: a merge keeps the highest promised ballot, and the schema
// with the highest accepted ballot.
//
// As in Disk Paxos, members never reject a write. In each phase, the proposer writes to a majority,
// reads their entries back, and starts over if it finds a higher promise. Majorities intersect, so
// of two proposers, either the one with the lower ballot starts over, or the other reads its schema.
// fence.go preserves this across epochs.
//
// Snapshots show the accepted schema, so they can show a proposal that is never acknowledged.

// MaxSchemaBytes is the maximum size of a bucket's schema.
const MaxSchemaBytes = 32 << 10

// ErrSchemaMismatch means that a schema change expected a different current schema.
var ErrSchemaMismatch = errors.New("the current schema differs from the expected one")

// alterSchema implements Alter for a request that changes the schema.
func (c *Catalog) alterSchema(ctx context.Context, req *pb.AlterBucketRequest) (*Bucket, error) {
	if err := checkSchemaRequest(req); err != nil {
		return nil, err
	}
	release, err := c.beginBucketOp(ctx, opAlter, req.GetName())
	if err != nil {
		return nil, err
	}
	defer release()
	b, err := c.syncEntry(ctx, req.GetName())
	if err != nil {
		return nil, err
	}
	if err := checkNotInternal(b.wire); err != nil {
		return nil, err
	}
	if err := c.admitSchema(ctx, b.Name, []byte(b.Schema), req.GetSchema()); err != nil {
		return nil, err
	}
	for attempt := range maxConflictRetries {
		if changed, err := c.proposeSchema(ctx, b.ID, req); !errors.Is(err, errSuperseded) {
			return changed, err
		}
		if err := backOff(ctx, attempt); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("failed to alter bucket %q: %w", b.Name, ErrContended)
}

func checkSchemaRequest(req *pb.AlterBucketRequest) error {
	switch {
	case len(req.GetSchema()) == 0:
		return &InvalidSettingError{req.GetName(), "schema", "must be set if an expected schema is set"}
	case !isConsistencyUnset(req.GetR()), !isConsistencyUnset(req.GetW()), req.GetTtl() != nil,
		req.GetDurability() != pb.Durability_DURABILITY_UNSPECIFIED, req.RpoMs != nil, req.RtoMs != nil:
		return &InvalidSettingError{req.GetName(), "schema", "cannot be changed together with other settings"}
	}
	return checkSchemaSize(req.GetName(), req.GetSchema())
}

func checkSchemaSize(bucket string, schema []byte) error {
	if len(schema) > MaxSchemaBytes {
		return &InvalidSettingError{bucket, "schema",
			fmt.Sprintf("is too large: %d bytes (maximum %d)", len(schema), MaxSchemaBytes)}
	}
	return nil
}

// admitSchema checks that the cluster metadata has space to replace the schema old by next, and
// enables the feature unless next is empty.
func (c *Catalog) admitSchema(ctx context.Context, bucket string, old, next []byte) error {
	if len(next) == 0 {
		return nil
	}
	growth := len(next) - len(old)
	if growth > 0 && c.meta.current.Load().doc.bucketBytes()+growth > maxBucketEntriesBytes {
		return &InvalidSettingError{bucket, "schema", fmt.Sprintf(
			"does not fit in the cluster metadata, which holds %d MiB of bucket settings; drop unused buckets",
			maxBucketEntriesBytes>>20)}
	}
	return c.meta.enableFeature(ctx, FeatureSchemas)
}

// proposeSchema runs one Paxos round on the bucket with the given ID. It returns errSuperseded if
// it finds a higher ballot. The caller must hold opLock.
func (c *Catalog) proposeSchema(ctx context.Context, id uint64, req *pb.AlterBucketRequest) (*Bucket, error) {
	b, ok := c.meta.Snapshot().BucketByID(id)
	if !ok {
		return nil, fmt.Errorf("bucket %q: %w", req.GetName(), ErrUnknownBucket)
	}
	prepare := proto.CloneOf(b.entry)
	err := c.raiseSchemaBallot(prepare)
	if err != nil {
		return nil, err
	}
	if b, err = c.runSchemaPhase(ctx, prepare); err != nil {
		return nil, err
	}
	// Write the schema back even on a mismatch, because only a minority may have it.
	accept, schema := proto.CloneOf(b.entry), []byte(b.Schema)
	if bytes.Equal(schema, req.GetIfSchema()) {
		schema = req.GetSchema()
	}
	acceptSchema(accept, schema)
	if b, err = c.runSchemaPhase(ctx, accept); err == nil && !bytes.Equal(schema, req.GetSchema()) {
		return nil, fmt.Errorf("bucket %q: %w", b.Name, ErrSchemaMismatch)
	}
	return b, err
}

// runSchemaPhase writes e to a majority and returns the merge of their entries, or errSuperseded if
// one of them has a higher promise.
func (c *Catalog) runSchemaPhase(ctx context.Context, e *pb.BucketEntry) (*Bucket, error) {
	if err := c.mergeEntry(ctx, e); err != nil {
		return nil, err
	}
	b, err := c.syncEntry(ctx, e.GetBucket().GetName())
	if err == nil && !bytes.Equal(b.entry.GetSchemaPromised(), e.GetSchemaPromised()) {
		return nil, errSuperseded
	}
	return b, err
}

// raiseSchemaBallot sets the promise of e to a higher ballot, which no other node can generate.
func (c *Catalog) raiseSchemaBallot(e *pb.BucketEntry) error {
	now, err := c.meta.opts.Clock.NowAfter(ballotTime(e.GetSchemaPromised()))
	if err != nil {
		return fmt.Errorf("failed to change the schema of bucket %q: %w", e.GetBucket().GetName(), err)
	}
	e.SchemaPromised = append(binary.BigEndian.AppendUint64(nil, uint64(now)), c.meta.opts.ID[:]...)
	return nil
}

// ballotTime returns the timestamp of a schema ballot, or 0 if the ballot is empty.
func ballotTime(ballot []byte) causal.HLC {
	var timestamp [8]byte
	copy(timestamp[:], ballot)
	return causal.HLC(binary.BigEndian.Uint64(timestamp[:]))
}

// acceptSchema stores a schema in e under its promised ballot.
func acceptSchema(e *pb.BucketEntry, schema []byte) {
	e.SchemaAccepted = e.GetSchemaPromised()
	if !bytes.Equal(e.GetBucket().GetSchema(), schema) {
		e.Bucket.Schema, e.Bucket.SchemaChangedHlc = schema, uint64(ballotTime(e.GetSchemaPromised()))
	}
}

// restoreSchema gives e, the entry of a restore's destination, the archived schema. It skips the
// prepare phase, so a race with a schema change is resolved by last-write-wins.
func (c *Catalog) restoreSchema(ctx context.Context, e *pb.BucketEntry, archived []byte) error {
	if len(archived) == 0 && !hasSchemaState(e) {
		return nil
	}
	if err := c.admitSchema(ctx, e.GetBucket().GetName(), e.GetBucket().GetSchema(), archived); err != nil {
		return err
	}
	if err := c.raiseSchemaBallot(e); err != nil {
		return err
	}
	acceptSchema(e, archived)
	return nil
}

// discardSchema removes the schema from a dropped entry. It records the removal as a change, so that
// a restore reads the schema from older metadata; see SettingsChangedAfter.
func discardSchema(e *pb.BucketEntry) {
	if len(e.GetBucket().GetSchema()) > 0 {
		e.Bucket.SchemaChangedHlc = e.GetDroppedHlc()
	}
	e.Bucket.Schema, e.SchemaPromised, e.SchemaAccepted = nil, nil, nil
}

func hasSchemaState(e *pb.BucketEntry) bool {
	return len(e.GetBucket().GetSchema()) > 0 || len(e.GetSchemaPromised()) > 0
}

// withoutSchema returns e without the fields that withSchemaOf merges.
func withoutSchema(e *pb.BucketEntry) *pb.BucketEntry {
	if hasSchemaState(e) && e.GetBucket() != nil {
		e = proto.CloneOf(e)
		e.Bucket.Schema, e.Bucket.SchemaChangedHlc, e.SchemaPromised, e.SchemaAccepted = nil, 0, nil, nil
	}
	return e
}

// withSchemaOf merges the schema and ballots of other, which may be nil, into e. It returns e itself
// if that changes nothing, and otherwise a copy.
func withSchemaOf(e, other *pb.BucketEntry) *pb.BucketEntry {
	if e == other || e.GetDropped() || e.GetGeneration() != other.GetGeneration() {
		return e
	}
	if bytes.Compare(other.GetSchemaPromised(), e.GetSchemaPromised()) > 0 {
		e = proto.CloneOf(e)
		e.SchemaPromised = other.GetSchemaPromised()
	}
	if b := other.GetBucket(); cmp.Or(bytes.Compare(other.GetSchemaAccepted(), e.GetSchemaAccepted()),
		bytes.Compare(b.GetSchema(), e.GetBucket().GetSchema())) > 0 {
		e = proto.CloneOf(e)
		e.SchemaAccepted = other.GetSchemaAccepted()
		e.Bucket.Schema, e.Bucket.SchemaChangedHlc = b.GetSchema(), b.GetSchemaChangedHlc()
	}
	return e
}
