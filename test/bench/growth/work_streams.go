package growth

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
)

// streamWork runs last, because publishers poll and would add to the cost of other work.
func streamWork() []work {
	write := writeTable(putRequest, keys("streamed", pageItems))
	return []work{
		{name: "DynamoDB.BatchWriteItem, with publication", before: sequence(enableStream, idle), run: sequence(write, idle), once: true},
		{name: "DynamoDB.GetRecords", run: readStream},
	}
}

// streamsReply holds the fields that the work needs from any reply of the DynamoDB Streams API.
type streamsReply struct {
	Streams           []struct{ StreamArn string }
	StreamDescription struct {
		StreamStatus string
		Shards       []struct{ ShardId string }
	}
	ShardIterator string
	Records       []struct{}
}

func (c *Conn) callStreams(ctx context.Context, operation, format string, args ...any) (reply streamsReply, _ error) {
	text, err := c.send(ctx, http.MethodPost, c.cluster.Running()[0].API, "/", fmt.Sprintf(format, args...), http.Header{
		"X-Amz-Target": {"DynamoDBStreams_20120810." + operation}, "Content-Type": {"application/x-amz-json-1.0"},
	})
	if err == nil {
		err = json.Unmarshal(text, &reply)
	}
	return reply, err
}

// enableStream gives the table a stream, and sets f.iterators.
func enableStream(ctx context.Context, f *fixture) error {
	const body = `{"TableName":"table","StreamSpecification":{"StreamEnabled":true,"StreamViewType":"NEW_AND_OLD_IMAGES"}}`
	if err := dynamoDB("UpdateTable", body, "LatestStreamArn")(ctx, f); err != nil {
		return err
	}
	reply, err := f.callStreams(ctx, "ListStreams", "{}")
	if err != nil {
		return err
	}
	arn := reply.Streams[0].StreamArn
	err = f.await(ctx, func() (err error) {
		reply, err = f.callStreams(ctx, "DescribeStream", `{"StreamArn":%q}`, arn)
		return checkReply([]byte(reply.StreamDescription.StreamStatus), err, "ENABLED")
	})
	if err != nil {
		return err
	}
	for _, shard := range reply.StreamDescription.Shards {
		start, err := f.callStreams(ctx, "GetShardIterator",
			`{"StreamArn":%q,"ShardId":%q,"ShardIteratorType":"TRIM_HORIZON"}`, arn, shard.ShardId)
		if err != nil {
			return err
		}
		f.iterators = append(f.iterators, start.ShardIterator)
	}
	return nil
}

func readStream(ctx context.Context, f *fixture) error {
	records := 0
	for _, iterator := range f.iterators {
		reply, err := f.callStreams(ctx, "GetRecords", `{"ShardIterator":%q}`, iterator)
		if err != nil {
			return err
		}
		records += len(reply.Records)
	}
	if records != pageItems {
		return fmt.Errorf("the stream has %d records, want %d", records, pageItems)
	}
	return nil
}
