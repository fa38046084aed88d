package dynamodb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/tableitem"
	"github.com/starling-db/starling/node/dynamodb/stream"
)

// streamsTargetPrefix is the targetPrefix of the DynamoDB Streams API.
const streamsTargetPrefix = "DynamoDBStreams_20120810."

var streamOperations = map[string]operation{
	"ListStreams":      newOperation(tableOpLimits, (*request).listStreams),
	"DescribeStream":   newOperation(tableOpLimits, (*request).describeStream),
	"GetShardIterator": newOperation(tableOpLimits, (*request).getShardIterator),
	"GetRecords":       newOperation(tableOpLimits, (*request).getRecords),
}

// normalizeStreamARN replaces the region and account of a stream's ARN with those of arnPrefix.
func normalizeStreamARN(arn string) (string, error) {
	tableARN, label, found := strings.Cut(arn, "/stream/2") // a table can be named "stream"
	name, err := parseTableName(tableARN)
	if err != nil || !found || name == tableARN {
		return "", invalidf("%.300q is not the ARN of a stream", arn)
	}
	return arnPrefix + name + "/stream/2" + label, nil
}

// localStreams returns the streams in this node's metadata, including those that a loss has ended.
func (a *api) localStreams() (streams []*streamLog) {
	for _, l := range a.localLogs() {
		streams = append(streams, a.streamsIn(l)...)
	}
	return streams
}

// findStream looks up a stream in this node's metadata, and asks other nodes if it is not there.
func (r *request) findStream(ctx context.Context, arn string) (*streamLog, error) {
	arn, err := normalizeStreamARN(arn)
	for refreshed := false; err == nil; refreshed = true {
		for _, l := range r.localStreams() {
			if l.arn() == arn {
				return l, nil
			}
		}
		if refreshed {
			return nil, errorf(resourceNotFound, "Requested resource not found: Stream: %.400s not found", arn)
		}
		err = r.refreshTables(ctx)
	}
	return nil, err
}

func (l *streamLog) shardID(shard int) string {
	return fmt.Sprintf("shardId-%020d-%08d", l.Stream.Began(l.Generation).UnixMilli(), shard)
}

func (l *streamLog) summary() jsonObject {
	return jsonObject{"StreamArn": l.arn(), "StreamLabel": l.Stream.Label(l.Generation), "TableName": l.Table}
}

// compareStreamARNs orders streams by table, and then from the newest to the oldest, because many consumers
// take the first one. It needs only the ARNs, so a page can start after a stream that has expired. The empty
// string precedes every ARN.
func compareStreamARNs(a, b string) int {
	tableA, labelA := path.Split(a)
	tableB, labelB := path.Split(b)
	return cmp.Or(strings.Compare(tableA, tableB), strings.Compare(labelB, labelA))
}

type listStreamsInput struct {
	TableName               *string `check:"name"`
	ExclusiveStartStreamArn *string
	Limit                   *int `check:"min=1,max=100"`
}

func (r *request) listStreams(ctx context.Context, in *listStreamsInput) (_ any, err error) {
	var after string
	if in.ExclusiveStartStreamArn != nil {
		if after, err = normalizeStreamARN(*in.ExclusiveStartStreamArn); err != nil {
			return nil, err
		}
	}
	if err := r.refreshTables(ctx); err != nil {
		return nil, err
	}
	byARN := map[string]*streamLog{}
	for _, l := range r.localStreams() {
		if lostAt := r.lostAt(l); !lostAt.IsZero() && time.Since(lostAt) > streamRetention {
			continue
		}
		if compareStreamARNs(l.arn(), after) > 0 && (in.TableName == nil || l.Table == *in.TableName) {
			byARN[l.arn()] = l
		}
	}
	arns := slices.SortedFunc(maps.Keys(byARN), compareStreamARNs)
	out := jsonObject{}
	if limit := *cmp.Or(in.Limit, new(100)); len(arns) > limit {
		arns = arns[:limit]
		out["LastEvaluatedStreamArn"] = arns[limit-1]
	}
	streams := []jsonObject{}
	for _, arn := range arns {
		streams = append(streams, byARN[arn].summary())
	}
	out["Streams"] = streams
	return out, nil
}

type describeStreamInput struct {
	StreamArn             string `check:"required"`
	ExclusiveStartShardId string `check:"min=28,max=65"`
	Limit                 *int   `check:"min=1,max=100"`
	// ShardFilter selects the children of a shard, and no shard has any.
	ShardFilter *struct {
		Type    string `check:"required,enum=CHILD_SHARDS"`
		ShardId string `check:"required"`
	}
}

func (r *request) describeStream(ctx context.Context, in *describeStreamInput) (any, error) {
	if err := r.refreshTables(ctx); err != nil {
		return nil, err
	}
	l, err := r.findStream(ctx, in.StreamArn)
	if err != nil {
		return nil, err
	}
	d := l.summary()
	d["StreamStatus"] = r.streamStatus(l)
	d["StreamViewType"] = l.Stream.ViewType
	d["CreationRequestDateTime"] = unixSeconds(l.Stream.Began(l.Generation))
	d["KeySchema"] = describeKey(l.Key)
	var selected []int
	for shard := range l.Stream.NumShards() {
		if in.ShardFilter != nil || l.shardID(shard) <= in.ExclusiveStartShardId {
			continue
		}
		if in.Limit != nil && len(selected) == *in.Limit {
			d["LastEvaluatedShardId"] = l.shardID(shard - 1)
			break
		}
		selected = append(selected, shard)
	}
	shards := make([]jsonObject, len(selected))
	d["Shards"] = shards
	return jsonObject{"StreamDescription": d}, r.forEachShard(len(selected), func(i int) error {
		head, err := r.describedHead(ctx, l, selected[i])
		shards[i] = jsonObject{"ShardId": l.shardID(selected[i]), "SequenceNumberRange": sequenceRange(selected[i], head)}
		return err
	})
}

// describedHead returns the head from which a shard's description is derived.
func (r *request) describedHead(ctx context.Context, l *streamLog, shard int) (stream.Head, error) {
	if lostAt := r.lostAt(l); !lostAt.IsZero() {
		return stream.Head{Generation: l.Generation, Next: lostAt.UnixMilli(), ClosedAt: lostAt.Unix()}, nil
	}
	head, err := r.readHead(r.node.PreauthorizedContext(ctx), l, shard)
	if errors.Is(err, client.ErrUnknownBucket) {
		return head.Head, unavailablef("the stream's shards are being created")
	}
	return head.Head, err
}

func sequenceRange(shard int, head stream.Head) jsonObject {
	bounds := jsonObject{"StartingSequenceNumber": stream.Position{Shard: shard, Batch: head.Generation}.SequenceNumber()}
	if head.ClosedAt != 0 {
		bounds["EndingSequenceNumber"] = stream.Position{Shard: shard, Batch: head.Next}.SequenceNumber()
	}
	return bounds
}

func (a *api) streamStatus(l *streamLog) string {
	switch t := a.tableOf(l); {
	case t == nil, !a.lostAt(l).IsZero():
		return string(tableitem.Disabled)
	case t.Stream.IsWanted() && t.Stream.IsChanging():
		return "ENABLING"
	default:
		return string(t.Stream.State)
	}
}
