package dynamodb

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/stream"
)

const (
	maxRecordsPerPage = 1000
	// maxRecordsPageTime ends a page of many small batches, each of which takes a round trip.
	maxRecordsPageTime = time.Second

	expiredIterator = dynamoDBNamespace + "ExpiredIteratorException"
	trimmedData     = dynamoDBNamespace + "TrimmedDataAccessException"
)

var errTrimmed = errorf(trimmedData, "the requested records have passed the stream's retention period")

// shardReader is a position in a shard that the user may read.
type shardReader struct {
	*request
	log *streamLog
	at  stream.Position
	// head is read before any batch. A batch below it that is missing has therefore been trimmed.
	head storedHead
}

// openShard checks the permission to read a stream, which is that of scanning its table.
func (r *request) openShard(ctx context.Context, l *streamLog, at stream.Position) (*shardReader, error) {
	if err := r.node.CheckStreamRead(ctx, l.Table, l.TableID); err != nil {
		return nil, err
	}
	if err := r.checkNotLost(l); err != nil { // the head may be unavailable
		return nil, err
	}
	return &shardReader{request: r, log: l, at: at}, nil
}

// loadHead reads the head, and checks the position against it.
func (s *shardReader) loadHead(ctx context.Context) (err error) {
	l, at := s.log, s.at
	s.head, err = s.readHead(s.node.PreauthorizedContext(ctx), l, at.Shard)
	err = cmp.Or(s.checkNotLost(l), err)
	switch {
	case errors.Is(err, client.ErrUnknownBucket) && s.tableOf(l) != nil, err == nil && !s.head.exists:
		// The shard may omit writes until it has a head. Some consumers would take
		// ResourceNotFoundException for the end of the shard, and never read it.
		return unavailablef("the stream of table %s is still being enabled, which needs all nodes; try again", l.Table)
	case err != nil:
		return err
	case at.Batch < l.Generation:
		return invalidf("the sequence number belongs to an earlier stream of the table")
	case at.Batch > s.head.Next, at.Batch == s.head.Next && at.Offset > 0:
		return invalidf("the sequence number is beyond the end of the shard")
	}
	return nil
}

func (s *shardReader) batchID(number int64) batchID {
	return batchID{streamID{s.log.TableID, s.log.Stream.ID}, s.at.Shard, number}
}

// readBatch returns a published batch and its encoded size, which is 0 if the batch was cached.
func (s *shardReader) readBatch(ctx context.Context, number int64) (batch stream.Batch, size int, _ error) {
	if batch, ok := s.batches.get(s.batchID(number), time.Now()); ok {
		return batch, 0, nil
	}
	versions, err := s.readLog(s.node.PreauthorizedContext(ctx), s.log, stream.BatchKey(s.at.Shard, number), &batch)
	if err == nil && len(versions) == 0 {
		err = errTrimmed
	}
	return batch, storedBytes(versions), cmp.Or(s.checkNotLost(s.log), err)
}

// iterator encodes the position. An iterator grants nothing, so it needs no signature.
func (s *shardReader) iterator() string {
	return fmt.Sprintf("%s|%s|%d", s.log.bucket(), s.at.SequenceNumber(), time.Now().Unix())
}

func (r *request) openIterator(ctx context.Context, iterator string) (*shardReader, error) {
	name, rest, _ := strings.Cut(iterator, "|")
	sequenceNumber, rest, _ := strings.Cut(rest, "|")
	at, ok := stream.ParseSequenceNumber(sequenceNumber)
	issued, err := strconv.ParseInt(rest, 10, 64)
	if !ok || err != nil {
		return nil, invalidf("Invalid ShardIterator")
	}
	if time.Since(time.Unix(issued, 0)) > iteratorLifetime {
		return nil, errorf(expiredIterator, "Iterator expired: it is more than %v old", iteratorLifetime)
	}
	if _, known := r.node.Metadata().Bucket(name); !known {
		if err := r.refreshTables(ctx); err != nil {
			return nil, err
		}
	}
	if b, known := r.node.Metadata().Bucket(name); known {
		if l := parseLog(b); l != nil && at.Shard < l.Stream.NumShards() {
			return r.openShard(ctx, r.streamAt(l, at.Batch), at)
		}
	}
	return nil, errorf(resourceNotFound, "Requested resource not found: the iterator's stream does not exist")
}

type getShardIteratorInput struct {
	StreamArn, ShardId string `check:"required"`
	ShardIteratorType  string `check:"required,enum=TRIM_HORIZON|LATEST|AT_SEQUENCE_NUMBER|AFTER_SEQUENCE_NUMBER"`
	SequenceNumber     string
}

// position returns the requested position, or the start of the shard if there is no sequence number.
func (in *getShardIteratorInput) position(l *streamLog) (stream.Position, error) {
	shard := 0
	for shard < l.Stream.NumShards() && l.shardID(shard) != in.ShardId {
		shard++
	}
	at, ok := stream.ParseSequenceNumber(in.SequenceNumber)
	switch {
	case shard == l.Stream.NumShards():
		return at, errorf(resourceNotFound, "Requested resource not found: Shard does not exist")
	case strings.HasSuffix(in.ShardIteratorType, "_NUMBER") != (in.SequenceNumber != ""):
		return at, invalidf("SequenceNumber is required with AT_SEQUENCE_NUMBER and AFTER_SEQUENCE_NUMBER, " +
			"and not allowed with other iterator types")
	case in.SequenceNumber == "":
		return stream.Position{Shard: shard, Batch: l.Generation}, nil
	case !ok || at.Shard != shard:
		return at, invalidf("Invalid SequenceNumber for the shard: %.100q", in.SequenceNumber)
	}
	return at, nil
}

func (r *request) getShardIterator(ctx context.Context, in *getShardIteratorInput) (any, error) {
	l, err := r.findStream(ctx, in.StreamArn)
	if err != nil {
		return nil, err
	}
	at, err := in.position(l)
	if err != nil {
		return nil, err
	}
	s, err := r.openShard(ctx, l, at)
	if err == nil {
		err = s.loadHead(ctx)
	}
	if err != nil {
		return nil, err
	}
	switch {
	case in.ShardIteratorType == "LATEST":
		s.at.Batch = s.head.Next
	case at == stream.Position{Shard: at.Shard, Batch: l.Generation}: // TRIM_HORIZON, or the shard's StartingSequenceNumber
		s.at.Batch, err = s.trimHorizon(ctx)
	case at.Batch < s.head.Next:
		err = s.seekRecord(ctx, in.ShardIteratorType == "AFTER_SEQUENCE_NUMBER")
	}
	return jsonObject{"ShardIterator": s.iterator()}, err
}

// seekRecord moves to the record at the current position, or to the one after it. It also moves on from a
// record that has passed the retention period, unless a later one is missing too.
func (s *shardReader) seekRecord(ctx context.Context, after bool) error {
	batch, _, err := s.readBatch(ctx, s.at.Batch)
	numRecords := batch.NumRecords()
	if hasErrorType(err, trimmedData) {
		numRecords, err = s.countTrimmedBatch(ctx)
		if err == nil && (numRecords == 0 || s.at.Offset < numRecords) {
			err = errTrimmed
		}
	}
	switch {
	case err != nil:
	case s.at.Offset >= numRecords && (after || isPastRetention(batch)):
		s.at = stream.Position{Shard: s.at.Shard, Batch: s.at.Batch + 1}
	case after:
		s.at.Offset++
	}
	return err
}

// countTrimmedBatch returns the number of records that the current batch had, or 0 if that is unknown.
func (s *shardReader) countTrimmedBatch(ctx context.Context) (int, error) {
	if s.at.Batch+1 == s.head.Next {
		return s.head.LastRecords, nil
	}
	next, _, err := s.readBatch(ctx, s.at.Batch+1)
	return next.Previous, err
}

// isPastRetention is also true for the zero Batch. A batch is published a little after its time.
func isPastRetention(batch stream.Batch) bool {
	return time.Since(time.Unix(batch.Time, 0)) > streamRetention+2*publishTimeout
}

// trimHorizon finds the first batch within the retention period by bisection.
func (s *shardReader) trimHorizon(ctx context.Context) (first int64, failure error) {
	start := s.log.Generation
	first = start + int64(sort.Search(int(s.head.Next-start), func(i int) bool {
		batch, _, err := s.readBatch(ctx, start+int64(i))
		if !hasErrorType(err, trimmedData) {
			failure = cmp.Or(failure, err)
		}
		return !isPastRetention(batch)
	}))
	return first, failure
}

type getRecordsInput struct {
	ShardIterator string `check:"required,max=2048"`
	Limit         *int   `check:"min=1,max=1000"`
}

type getRecordsOutput struct {
	Records           []streamEvent
	NextShardIterator string `json:",omitempty"`

	limit, size int
}

func (r *request) getRecords(ctx context.Context, in *getRecordsInput) (any, error) {
	s, err := r.openIterator(ctx, in.ShardIterator)
	if err != nil {
		return nil, err
	}
	out := getRecordsOutput{Records: []streamEvent{}, limit: *cmp.Or(in.Limit, new(maxRecordsPerPage))}
	// A page within a cached batch needs no head, whose marks can be as large as the batch.
	if batch, ok := r.batches.get(s.batchID(s.at.Batch), time.Now()); ok && !s.addRecords(&out, batch) {
		if err := r.node.AdmitRate(r.node.WithPacing(ctx), 1, out.size); err != nil {
			return nil, err
		}
		out.NextShardIterator = s.iterator()
		return out, r.reserveResponseMemory(ctx, out.size)
	}
	if err := s.loadHead(ctx); err != nil {
		return nil, err
	}
	readBytes := out.size
	for start := time.Now(); s.at.Batch < s.head.Next && len(out.Records) < out.limit; {
		batch, size, err := s.readBatch(ctx, s.at.Batch)
		if err != nil {
			return nil, err
		}
		isFinished := s.addRecords(&out, batch)
		readBytes += size
		if err := r.reserveResponseMemory(ctx, max(readBytes, out.size)); err != nil {
			return nil, err
		}
		if !isFinished && size > 0 {
			r.cacheBatch(s.batchID(s.at.Batch), batch, size)
		}
		if !isFinished || time.Since(start) > maxRecordsPageTime {
			break
		}
	}
	if s.at.Batch < s.head.Next || s.head.ClosedAt == 0 {
		out.NextShardIterator = s.iterator()
	}
	return out, nil
}

// addRecords adds the rest of the current batch to out, and advances the position. It returns false if not
// all records fit.
func (s *shardReader) addRecords(out *getRecordsOutput, batch stream.Batch) bool {
	offset := 0
	for _, item := range batch.Items {
		if offset+len(item.Records) < s.at.Offset {
			offset += len(item.Records)
			continue
		}
		for i := range item.Records {
			if offset++; offset < s.at.Offset {
				continue
			}
			s.at.Offset = offset
			if len(out.Records) == out.limit {
				return false
			}
			event := s.event(item, i)
			if out.size += event.Change.SizeBytes; len(out.Records) > 0 && out.size > maxPageBytes {
				return false
			}
			out.Records = append(out.Records, event)
		}
	}
	s.at = stream.Position{Shard: s.at.Shard, Batch: s.at.Batch + 1}
	return true
}

// streamEvent is a record in the form of the API.
type streamEvent struct {
	ID       string       `json:"eventID"`
	Name     string       `json:"eventName"`
	Version  string       `json:"eventVersion"`
	Source   string       `json:"eventSource"`
	Region   string       `json:"awsRegion"`
	Change   streamChange `json:"dynamodb"`
	Identity jsonObject   `json:"userIdentity,omitempty"`
}

type streamChange struct {
	ApproximateCreationDateTime    int64
	Keys, OldImage, NewImage       json.RawMessage `json:",omitempty"`
	SequenceNumber, StreamViewType string
	SizeBytes                      int
}

// event converts item.Records[i], which is at the current position.
func (s *shardReader) event(item stream.Backlog, i int) streamEvent {
	record := item.Records[i]
	c := streamChange{
		ApproximateCreationDateTime: record.Time, Keys: item.Keys,
		SequenceNumber: s.at.SequenceNumber(), StreamViewType: s.log.Stream.ViewType,
	}
	if s.log.Stream.HasOldImages() {
		c.OldImage = record.Old
	}
	if s.log.Stream.HasNewImages() {
		c.NewImage = item.NewImage(i)
	}
	for _, text := range [][]byte{c.Keys, c.OldImage, c.NewImage} {
		attributes, _ := attr.ParseItem(text) // a missing image has no attributes
		c.SizeBytes += attributes.Size()
	}
	e := streamEvent{ID: record.ID, Name: record.Event, Version: "1.1", Source: "aws:dynamodb", Region: "us-east-1", Change: c}
	if record.Expired {
		e.Identity = jsonObject{"Type": "Service", "PrincipalId": "dynamodb.amazonaws.com"}
	}
	return e
}
