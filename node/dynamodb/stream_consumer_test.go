package dynamodb

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/tableitem"
	"github.com/starling-db/starling/node/dynamodb/table"
)

const (
	bothImages    = "NEW_AND_OLD_IMAGES"
	disableStream = `"StreamSpecification":{"StreamEnabled":false}`
)

func enableStream(view string) string {
	return `"StreamSpecification":{"StreamEnabled":true,"StreamViewType":"` + view + `"}`
}

// doStreams is like do, for the DynamoDB Streams API.
func (c apiCaller) doStreams(operation, members string, args ...any) response {
	return c.send("POST", "{"+fmt.Sprintf(members, args...)+"}", "X-Amz-Target", streamsTargetPrefix+operation)
}

// createStreamedTable is like createTable, and also returns the stream's StreamArn parameter.
func (c apiCaller) createStreamedTable(name, view string) (table, arn string) {
	c.Helper()
	created := c.do("CreateTable", `"TableName":%q,%s,%s`, name, simpleSchema, enableStream(view))
	return fmt.Sprintf(`"TableName":%q`, name), created.wantOK("TableDescription.TableStatus=ACTIVE").streamParam()
}

// sortedSchema is like simpleSchema, with the sort key s.
const sortedSchema = `"BillingMode":"PAY_PER_REQUEST",
	"KeySchema":[{"AttributeName":"k","KeyType":"HASH"},{"AttributeName":"s","KeyType":"RANGE"}],
	"AttributeDefinitions":[{"AttributeName":"k","AttributeType":"S"},{"AttributeName":"s","AttributeType":"S"}]`

// createEventTable is like createStreamedTable, with sortedSchema. An empty view omits the stream.
func (c apiCaller) createEventTable(name, view string) (table, arn string) {
	c.Helper()
	params := sortedSchema
	if view != "" {
		params += "," + enableStream(view)
	}
	return fmt.Sprintf(`"TableName":%q`, name), c.do("CreateTable", `"TableName":%q,%s`, name, params).wantOK().streamParam()
}

// enableUnorderedStream gives a table the stream that release 0.4 would.
func (c apiCaller) enableUnorderedStream(name string) (arn string) {
	c.Helper()
	in := &streamSpecification{StreamEnabled: true, StreamViewType: bothImages}
	t := must(c.api.alterSchema(c.Context(), name, func(t *tableInfo) error { return in.applyTo(t.Schema, tableitem.Preparing, 0) }))
	arn = fmt.Sprintf(`"StreamArn":%q`, t.log().arn())
	c.awaitStreamStatus(arn, "ENABLED")
	return arn
}

func (r response) streamParam() string {
	return fmt.Sprintf(`"StreamArn":%q`, r.field("TableDescription.LatestStreamArn"))
}

func (c apiCaller) putValue(table, key, value string) response {
	return c.do("PutItem", `%s,"Item":{"k":{"S":%q},"v":{"S":%q}}`, table, key, value)
}

func (c apiCaller) awaitStreamStatus(arn, status string) {
	c.Helper()
	c.cluster.Eventually("the stream is "+status, func() bool {
		return c.doStreams("DescribeStream", "%s", arn).field("StreamDescription.StreamStatus") == status
	})
}

// awaitPlainItems waits until no item of a table has pending records.
func (c apiCaller) awaitPlainItems(name string) {
	c.Helper()
	native := c.cluster.Client()
	c.cluster.Eventually("no item has pending records", func() bool {
		for page, err := range native.Scan(c.Context(), name, client.ScanOptions{}) {
			if err != nil || slices.ContainsFunc(page.Items, func(item client.Item) bool {
				pending, _ := tableitem.Split(storedValue(item.Versions))
				return pending != nil
			}) {
				return false
			}
		}
		return true
	})
}

var shardOfA = new(table.Stream).ShardOf(client.Key{Partition: []byte("a")})

func (c apiCaller) getIterator(arn string, shard int, kind, sequenceNumber string) response {
	c.Helper()
	id := c.doStreams("DescribeStream", "%s", arn).wantOK().field(fmt.Sprintf("StreamDescription.Shards.%d.ShardId", shard))
	return c.doStreams("GetShardIterator", `%s,"ShardId":%q,"ShardIteratorType":%q,"SequenceNumber":%q`,
		arn, id, kind, sequenceNumber)
}

// consumer reads shards in small pages.
type consumer struct {
	iterators []string // "" for a shard that has ended
	events    []streamEvent
}

func (c apiCaller) newConsumer(arn string) *consumer {
	c.Helper()
	s := new(consumer)
	for shard := range must(strconv.Atoi(c.doStreams("DescribeStream", "%s", arn).wantOK().field("StreamDescription.Shards.#"))) {
		s.iterators = append(s.iterators, c.getIterator(arn, shard, "TRIM_HORIZON", "").wantOK().field("ShardIterator"))
	}
	return s
}

// poll reads all published records. It returns false if a request fails.
func (s *consumer) poll(c apiCaller) bool {
	for shard := range s.iterators {
		for s.iterators[shard] != "" {
			r := c.doStreams("GetRecords", `"ShardIterator":%q,"Limit":7`, s.iterators[shard])
			var out getRecordsOutput
			if r.status != http.StatusOK || json.Unmarshal([]byte(r.body), &out) != nil {
				return false
			}
			s.iterators[shard] = out.NextShardIterator
			s.events = append(s.events, out.Records...)
			if len(out.Records) == 0 {
				break
			}
		}
	}
	return true
}

func (s *consumer) hasEnded() bool { return strings.Join(s.iterators, "") == "" }

// stringIn returns a string attribute of an image, or "".
func stringIn(image json.RawMessage, name string) string {
	return response{body: string(image)}.field(name + ".S")
}

// want waits for records, each written as "EVENT OLD>NEW" with the start of the attribute v.
func (s *consumer) want(c apiCaller, want ...string) *consumer {
	c.Helper()
	c.cluster.Eventually(fmt.Sprint("the stream has ", want), func() bool { return s.poll(c) && len(s.events) >= len(want) })
	var got []string
	for _, e := range s.events {
		got = append(got, fmt.Sprintf("%s %.3s>%.3s", e.Name, stringIn(e.Change.OldImage, "v"), stringIn(e.Change.NewImage, "v")))
	}
	if !slices.Equal(got, want) {
		c.Fatalf("got records %q, want %q", got, want)
	}
	return s
}
