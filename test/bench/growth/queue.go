package growth

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/client"
)

// QueueKinds lists the values of QueueRun.Kind.
var QueueKinds = []string{"lww", "dynamodb"}

// QueueRun fills and consumes a queue in one partition key. The consumer keeps no cursor, so each of its
// queries starts before all the items that it has deleted.
type QueueRun struct {
	Kind string
	// Rate is in items per second, and Batch in items per request.
	Rate, Batch int
	// Duration is divided into intervals, which are measured separately.
	Duration, Interval time.Duration
	// Report is called after each interval.
	Report func(QueueInterval)
}

// QueueInterval is the result of one interval of a QueueRun.
type QueueInterval struct {
	ItemsPerSecond float64 `json:"items_per_second"`
	PerItem        Cost    `json:"per_item"`
}

type queue interface {
	create(ctx context.Context) error
	push(ctx context.Context, keys []client.Key) error
	// head returns the sort keys of the first n items.
	head(ctx context.Context, n int) ([]string, error)
	remove(ctx context.Context, keys []client.Key) error
}

// Run runs the queue. It fails unless the consumer gets every item once and in order.
func (r QueueRun) Run(ctx context.Context, c *Conn) error {
	var q queue = bucketQueue{&fixture{Conn: c}}
	if r.Kind == "dynamodb" {
		q = tableQueue{c}
	}
	if err := q.create(ctx); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	group, groupCtx := errgroup.WithContext(ctx)
	pushed := make(chan []client.Key, r.Rate)
	group.Go(func() error {
		err := r.produce(groupCtx, q, pushed)
		if groupCtx.Err() != nil {
			return nil // the consumer reports the outcome
		}
		return err
	})
	group.Go(func() error {
		for range r.Duration / r.Interval {
			if err := r.measureInterval(groupCtx, c, q, pushed); err != nil {
				return err
			}
		}
		stop()
		return nil
	})
	return group.Wait()
}

func (r QueueRun) produce(ctx context.Context, q queue, pushed chan<- []client.Key) error {
	start := time.Now()
	for next := 0; ; next += r.Batch {
		if err := pace(ctx, start, next, r.Rate); err != nil {
			return err
		}
		batch := make([]client.Key, r.Batch)
		for i := range batch {
			batch[i] = client.NewKey(wide, fmt.Sprintf("%012d", next+i))
		}
		if err := q.push(ctx, batch); err != nil {
			return err
		}
		select {
		case pushed <- batch:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// pace sleeps until done items are due, at rate items per second since start.
func pace(ctx context.Context, start time.Time, done, rate int) error {
	return sleep(ctx, time.Duration(done)*time.Second/time.Duration(rate)-time.Since(start))
}

func (r QueueRun) measureInterval(ctx context.Context, c *Conn, q queue, pushed <-chan []client.Key) error {
	start := time.Now()
	items := 0
	cost, err := c.costOf(ctx, func() error {
		for items == 0 || time.Since(start) < r.Interval {
			select {
			case batch := <-pushed:
				if err := consume(ctx, q, batch); err != nil {
					return err
				}
				items += len(batch)
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		return nil
	})
	if err == nil {
		r.Report(QueueInterval{float64(items) / time.Since(start).Seconds(), cost.per(items)})
	}
	return err
}

func consume(ctx context.Context, q queue, want []client.Key) error {
	head, err := q.head(ctx, len(want))
	if err != nil {
		return err
	}
	if !slices.EqualFunc(head, want, func(sort string, k client.Key) bool { return sort == string(k.Sort) }) {
		return fmt.Errorf("the head of the queue is %v, want %v", head, want)
	}
	return q.remove(ctx, want)
}

type bucketQueue struct{ *fixture }

func (q bucketQueue) create(ctx context.Context) error {
	return q.createBucket(ctx, "queue", client.ConflictLWW)
}

func (q bucketQueue) push(ctx context.Context, keys []client.Key) error {
	return q.put(ctx, "queue", keys, client.Strict())
}

func (q bucketQueue) remove(ctx context.Context, keys []client.Key) error {
	return q.delete(ctx, "queue", keys, client.Strict())
}

func (q bucketQueue) head(ctx context.Context, n int) (sorts []string, _ error) {
	for item, err := range client.Items(q.client.Query(ctx, "queue", []byte(wide), client.Range{Limit: n}, client.Strict())) {
		if err != nil {
			return nil, err
		}
		sorts = append(sorts, string(item.Key.Sort))
	}
	return sorts, nil
}

type tableQueue struct{ *Conn }

func (q tableQueue) create(ctx context.Context) error {
	return errorOf(q.callDynamoDB(ctx, "CreateTable", plainTable("queue")))
}

func (q tableQueue) push(ctx context.Context, keys []client.Key) error {
	return q.writeTable(ctx, "queue", putRequest, keys)
}

func (q tableQueue) remove(ctx context.Context, keys []client.Key) error {
	return q.writeTable(ctx, "queue", deleteRequest, keys)
}

func (q tableQueue) head(ctx context.Context, n int) (sorts []string, _ error) {
	const query = `{"TableName":"queue","ConsistentRead":true,"Limit":%d,` + inWidePartition + `%s}`
	for resume := ""; len(sorts) < n; {
		reply, err := q.callDynamoDB(ctx, "Query", fmt.Sprintf(query, n-len(sorts), resume))
		if err != nil {
			return nil, err
		}
		var page struct {
			Items            []map[string]struct{ S string }
			LastEvaluatedKey json.RawMessage
		}
		if err := json.Unmarshal(reply, &page); err != nil {
			return nil, err
		}
		for _, item := range page.Items {
			sorts = append(sorts, item["s"].S)
		}
		if page.LastEvaluatedKey == nil {
			break
		}
		resume = `,"ExclusiveStartKey":` + string(page.LastEvaluatedKey)
	}
	return sorts, nil
}
