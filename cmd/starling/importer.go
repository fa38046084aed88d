package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/rows"
)

const (
	// shownFailures is how many failed rows are reported each by itself.
	shownFailures = 100
	// importBatchBytes is about the most bytes of a batch of an import.
	importBatchBytes = 4 << 20
	// saveEvery is how often the position is written to the state file.
	saveEvery = time.Second
)

type row struct {
	number int
	end    int64
	// where is what people call it.
	where string
	item  client.PutItem
	// siblings are further values of the item, which an export had.
	siblings []client.PutItem
	// collapsed is set if the siblings were dropped because the bucket does not keep them.
	collapsed bool
}

// importer stores rows. The reader deals them to workers by their keys, so that rows with the same
// key are stored one after the other, in their order.
type importer struct {
	app    *app
	client *client.Client
	flags  *importFlags
	opts   importOptions
	in     *input
	bar    *progress
	seed   maphash.Seed
	// replaces: siblings of what is imported are looked for, and replaced.
	replaces bool
	// latestOnly is set if the bucket does not keep siblings, so only an item's latest value is written.
	latestOnly bool
	// known: the first row has shown whether the file is an export.
	known, exports bool
	// conflict is the policy of the exported bucket, if the file is an export that records one.
	conflict client.Conflict

	mu       sync.Mutex
	tracker  *tracker
	rows     int
	replaced int
	failed   int
	// expired counts exported items whose values have all expired, and collapsed those that were
	// stored without their siblings.
	expired, collapsed int
	saved              time.Time
}

func newImporter(a *app, c *client.Client, f *importFlags, opts importOptions, in *input) *importer {
	size := int64(-1) // nobody knows how much is still to come
	if in.rows.Seekable {
		size = in.saved.Size
	}
	return &importer{
		app: a, client: c, flags: f, opts: opts, in: in, bar: a.newProgress("importing", size, true),
		seed: maphash.MakeSeed(), tracker: newTracker(in.line, in.offset), saved: time.Now(),
	}
}

// run stores all rows. It fails when reading does, when ctx ends, or when the cluster takes nothing any
// more; rows that can't be stored are counted and reported, no error. The bucket is made when there is something to store.
func (i *importer) run(ctx context.Context) error {
	first, err := i.next()
	if errors.Is(err, io.EOF) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := i.prepareBucket(ctx); err != nil {
		return err
	}
	if i.exports {
		// A value that was exported without an expiry must not get the bucket's default TTL.
		i.opts.write = append(i.opts.write, client.NoTTL())
	}
	group, ctx := errgroup.WithContext(ctx)
	queues := make([]chan []row, i.flags.workers)
	for w := range queues {
		queue := make(chan []row, 1)
		queues[w] = queue
		group.Go(func() error {
			for batch := range queue {
				if err := i.store(ctx, batch); err != nil {
					return err
				}
			}
			return nil
		})
	}
	group.Go(func() error {
		defer func() {
			for _, queue := range queues {
				close(queue)
			}
		}()
		return i.deal(ctx, first, queues)
	})
	return group.Wait()
}

// deal deals the rows to the workers, in batches.
func (i *importer) deal(ctx context.Context, r row, queues []chan []row) error {
	dealt := make([]deal, len(queues))
	for {
		w := maphash.Comparable(i.seed, r.key()) % uint64(len(queues))
		if full := dealt[w].add(r, i.flags.batch); full != nil {
			if err := send(ctx, queues[w], full); err != nil {
				return err
			}
		}
		var err error
		if r, err = i.next(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
	}
	for w := range dealt {
		if err := send(ctx, queues[w], dealt[w].rows); err != nil {
			return err
		}
	}
	return nil
}

// next returns the next row that can be stored.
func (i *importer) next() (row, error) {
	for {
		read, err := i.in.rows.Next()
		if errors.Is(err, io.EOF) {
			return row{}, err
		}
		if err != nil {
			return row{}, fmt.Errorf("import: %w", err)
		}
		if read.Warning != "" {
			i.warn(read.Warning)
		}
		if read.Number <= i.in.line {
			continue // an earlier run has settled it
		}
		r := row{number: read.Number, end: read.End, where: fmt.Sprintf("line %d", read.Line)}
		if read.Line == 0 {
			r.where = fmt.Sprintf("value %d", read.Number)
		}
		if read.Err == nil && len(read.Value) == 0 {
			i.settle(r, nil, false)
			continue
		}
		err = read.Err
		if err == nil {
			err = i.parse(&r, read.Value)
		}
		switch {
		case errors.As(err, new(*usageError)):
			return row{}, err
		case err != nil:
			i.settle(r, err, false)
		case len(r.item.Key.Partition) == 0:
			i.expired++
			i.settle(r, nil, false)
		default:
			return r, nil
		}
	}
}

func (i *importer) warn(message string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.bar.note("%s", message)
}

// parse makes an item of a row. The first that is a JSON object tells whether the file is an export.
func (i *importer) parse(r *row, value []byte) error {
	fields := i.flags.fields
	if !i.known {
		var object map[string]json.RawMessage
		if err := json.Unmarshal(value, &object); err != nil {
			return fmt.Errorf("not a JSON object: %w", rows.ExplainJSON(err)) // the next row tells
		}
		i.known = true
		_, err := exported(value)
		i.exports = err == nil && (fields == keyFields{} || fields == exportFields || fields == keyFields{Partition: exportFields.Partition})
		if !i.exports && fields.Partition == "" {
			return misused("import: --partition-key is required: which field is the key? There are %s", fieldNames(object))
		}
	}
	if !i.exports {
		r.item.Value = value
		var err error
		r.item.Key, err = fields.key(value)
		return err
	}
	item, err := exported(value)
	if err != nil {
		return err
	}
	if item.Conflict != "" && i.conflict == client.ConflictDefault {
		if i.conflict, err = client.ParseConflict(item.Conflict); err != nil {
			return err
		}
	}
	puts, err := item.puts(time.Now())
	if err == nil && len(puts) > 0 {
		r.item, r.siblings = puts[0], puts[1:]
	}
	return err
}

// rowKey is the key of an item as one that can be compared.
type rowKey struct{ partition, sort string }

func (r *row) key() rowKey { return rowKey{string(r.item.Key.Partition), string(r.item.Key.Sort)} }

func send(ctx context.Context, queue chan<- []row, batch []row) error {
	if len(batch) == 0 {
		return nil
	}
	select {
	case queue <- batch:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// deal collects the next batch of a worker.
type deal struct {
	rows  []row
	bytes int
	keys  map[rowKey]bool
}

// add adds a row and returns a batch that has to go first, if there is one: because it is full, or
// because it has the same key, and the items of a batch are written in any order.
func (d *deal) add(r row, limit int) (full []row) {
	size := len(r.item.Value)
	for _, s := range r.siblings {
		size += len(s.Value)
	}
	if len(d.rows) >= limit || d.bytes+size > importBatchBytes || d.keys[r.key()] {
		full = d.rows
		*d = deal{}
	}
	if d.keys == nil {
		d.keys = make(map[rowKey]bool)
	}
	d.keys[r.key()] = true
	d.rows = append(d.rows, r)
	d.bytes += size
	return full
}

// settle notes that a row needs no further try or, with again, that another run may store it. It reports the error, if there is one.
func (i *importer) settle(r row, err error, again bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if again {
		i.tracker.hold(r.number)
	} else {
		i.tracker.settle(r.number, r.end)
	}
	if err == nil {
		return
	}
	if i.failed++; i.failed <= shownFailures {
		i.bar.note("%s: %v", r.where, err)
	}
	if i.failed == shownFailures {
		i.bar.note("More rows fail; they are only counted from here on.")
	}
}

// count takes the figures of a batch, moves the bar and now and then saves the position.
func (i *importer) count(stored, replaced, collapsed int) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.rows += stored
	i.replaced += replaced
	i.collapsed += collapsed
	i.bar.set(i.tracker.offset, i.rows)
	if time.Since(i.saved) < saveEvery {
		return
	}
	i.saved = time.Now()
	if err := i.in.saveState(i.tracker.position()); err != nil {
		i.bar.note("The position can't be saved, so the import could not go on after an interruption: %v. --state names another file.", err)
		i.in.state.path = ""
	}
}
