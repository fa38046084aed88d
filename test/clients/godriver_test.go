//go:build unix

package clients

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/lease"
)

// goDriverArgument makes the test binary run as the driver of the Go client.
const goDriverArgument = "-go-driver"

type goRequest struct {
	ID, Target               int
	Op, Client, Bucket, Name string
	Addresses                []string
	Key                      key
	Keys                     []key
	Value                    []byte
	Values                   [][]byte
	Delta                    int64 `json:",string"`
	Actions                  []goRequest
	Options                  struct {
		R         client.Level
		Wait      *int64 `json:"wait_ms"`
		IfAbsent  bool   `json:"if_absent"`
		Prefix    []byte
		Since     string
		Record    bool
		Timeout   int64 `json:"timeout_ms"`
		TTL       int64 `json:"ttl_ms"`
		CA        string
		TokenFile string `json:"token_file"`
	}
}

// goDriver implements the part of the driver protocol that the tests of attempts, pairs and credentials use.
type goDriver struct {
	clients sync.Map // *client.Client by name
	logs    sync.Map // *goAttemptLog by the name of the client
	held    sync.Map // the context.CancelFunc that releases a lease or a paused scan, by request ID

	mu     sync.Mutex
	output *json.Encoder
}

// runGoDriver serves requests until its input ends. The caller then exits, which ends the calls.
func runGoDriver() {
	d := &goDriver{output: json.NewEncoder(os.Stdout)}
	for input := json.NewDecoder(os.Stdin); ; {
		var r goRequest
		if input.Decode(&r) != nil {
			return
		}
		go func() {
			if result, err := d.call(context.Background(), r); err != nil {
				d.send(fields{"id": r.ID, "error": describeGoError(err)})
			} else {
				d.send(fields{"id": r.ID, "result": result})
			}
		}()
	}
}

func describeGoError(err error) libraryError {
	described := libraryError{Message: err.Error()}
	if e, ok := errors.AsType[*client.Error](err); ok {
		described.Reason, described.Outcome = e.Reason, "rejected"
	}
	if errors.Is(err, lease.ErrHeld) {
		described.Reason, described.Outcome = "LEASE_HELD", "rejected"
	}
	if errors.Is(err, client.ErrPermission) {
		described.Type = "permission"
	}
	if errors.Is(err, client.ErrOutcomeUnknown) {
		described.Outcome = "unknown"
	}
	return described
}

func (d *goDriver) send(line fields) {
	d.mu.Lock()
	defer d.mu.Unlock()
	_ = d.output.Encode(line) // fails only after the test has ended
}

func (d *goDriver) call(ctx context.Context, r goRequest) (_ any, err error) {
	if r.Op == "open" {
		return nil, d.open(ctx, r)
	}
	opened, _ := d.clients.Load(r.Client)
	c, k := opened.(*client.Client), r.Key.goKey()
	var options []client.CallOption
	if r.Options.Timeout > 0 {
		options = append(options, client.Timeout(time.Duration(r.Options.Timeout)*time.Millisecond))
	}
	if r.Options.R != client.Default {
		options = append(options, client.R(r.Options.R))
	}
	if r.Options.IfAbsent {
		options = append(options, client.IfAbsent())
	}
	switch r.Op {
	case "attempts":
		log, _ := d.logs.Load(r.Client)
		return log.(*goAttemptLog).list(), nil
	case "wait":
		version, err := c.WaitChange(ctx, r.Bucket, k, client.Dot{})
		if version == nil {
			return item{}, err
		}
		return item{Values: [][]byte{version.Value}}, nil
	case "watch":
		err = d.watch(ctx, c, r)
	case "history":
		return readHistory(ctx, c, r)
	case "paused_scan":
		return d.scanWithPause(ctx, c, r)
	case "transact":
		err = transact(ctx, c, r.Actions)
	case "close":
		err = c.Close()
	case "get":
		read, err := c.Get(ctx, r.Bucket, k, options...)
		if err != nil {
			return nil, err
		}
		return itemOf(read), nil
	case "set":
		_, err = c.Set(ctx, r.Bucket, k, r.Value, options...)
	case "put":
		_, err = c.Put(ctx, r.Bucket, k, r.Value, options...)
	case "delete":
		_, err = c.Delete(ctx, r.Bucket, k, options...)
	case "set_many":
		var items []client.PutItem
		for i, each := range r.Keys {
			items = append(items, client.PutItem{Key: each.goKey(), Value: r.Values[i]})
		}
		for _, outcome := range c.BatchSet(ctx, r.Bucket, items, options...) {
			err = errors.Join(err, outcome.Err)
		}
	case "counter_add":
		_, err = c.Counter(r.Bucket, k).Add(ctx, r.Delta, options...)
	case "number_add":
		_, err = c.Add(ctx, r.Bucket, k, r.Delta, options...)
	case "lease":
		err = d.hold(ctx, c, r)
	case "release":
		release, _ := d.held.Load(r.Target)
		release.(context.CancelFunc)()
	default:
		err = fmt.Errorf("the Go driver lacks the operation %s", r.Op)
	}
	return nil, err
}

// open creates a client that can reach only the given addresses, because discovery cannot be turned off.
func (d *goDriver) open(ctx context.Context, r goRequest) error {
	for i, url := range r.Addresses {
		_, r.Addresses[i], _ = strings.Cut(url, "://")
	}
	options := []client.Option{
		client.DefaultCallTimeout(time.Duration(r.Options.Timeout) * time.Millisecond),
		client.DialWith(func(ctx context.Context, address string) (net.Conn, error) {
			if !slices.Contains(r.Addresses, address) {
				return nil, errors.New("no route to host")
			}
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		}),
	}
	if r.Options.CA != "" {
		config, err := client.LoadTLS(filepath.Dir(r.Options.CA))
		if err != nil {
			return err
		}
		options = append(options, client.WithTLS(config))
	}
	if r.Options.TokenFile != "" {
		options = append(options, client.WithTokenFile(r.Options.TokenFile))
	}
	if r.Options.Record {
		log := new(goAttemptLog)
		d.logs.Store(r.Client, log)
		options = append(options, client.Trace(log.tracer()))
	}
	c, err := client.Open(ctx, r.Addresses, options...)
	if err == nil {
		d.clients.Store(r.Client, c)
	}
	return err
}

func (d *goDriver) hold(ctx context.Context, c *client.Client, r goRequest) error {
	options := []lease.Option{lease.TTL(time.Duration(r.Options.TTL) * time.Millisecond)}
	if r.Options.Wait != nil {
		options = append(options, lease.NoWait())
	}
	held, err := lease.Acquire(ctx, c, r.Name, options...)
	if err != nil {
		return err
	}
	wanted, release := context.WithCancel(ctx)
	defer release()
	d.held.Store(r.ID, release)
	d.send(fields{"id": r.ID, "event": event{Type: "held"}})
	select {
	case <-wanted.Done():
		return held.Release()
	case <-held.Context().Done():
		d.send(fields{"id": r.ID, "event": event{Type: "lost"}})
		return context.Cause(held.Context())
	}
}

func (d *goDriver) scanWithPause(ctx context.Context, c *client.Client, r goRequest) (sortKeys []string, _ error) {
	paused, release := context.WithCancel(ctx)
	defer release()
	d.held.Store(r.ID, release)
	for page, err := range c.Scan(ctx, r.Bucket, client.ScanOptions{}) {
		if err != nil {
			return nil, err
		}
		for _, each := range page.Items {
			if sortKeys = append(sortKeys, string(each.Key.Sort)); len(sortKeys) == 1 {
				d.send(fields{"id": r.ID, "event": event{Type: "paused"}})
				<-paused.Done()
			}
		}
	}
	return sortKeys, nil
}

func readHistory(ctx context.Context, c *client.Client, r goRequest) (changes []item, _ error) {
	for e, err := range c.History(ctx, r.Bucket, r.Key.goKey(), client.HistoryOptions{}) {
		if err != nil {
			return nil, err
		}
		if e.Entry != nil {
			changes = append(changes, itemOf(&client.Result{Versions: e.Entry.Versions}))
		}
	}
	return changes, nil
}

func (d *goDriver) watch(ctx context.Context, c *client.Client, r goRequest) error {
	options := client.WatchOptions{Beginning: r.Options.Since == "beginning", Prefix: r.Options.Prefix}
	if r.Options.Since != "" && !options.Beginning {
		if err := options.From.UnmarshalText([]byte(r.Options.Since)); err != nil {
			return err
		}
	}
	for changes, err := range c.Watch(ctx, r.Bucket, options) {
		if err != nil {
			return err
		}
		for _, change := range changes.Events {
			changed := itemOf(&client.Result{Versions: change.Versions})
			changed.Key = key{change.Key.Partition, change.Key.Sort}
			d.send(fields{"id": r.ID, "event": event{Type: "change", Item: changed}})
		}
	}
	return nil
}

func transact(ctx context.Context, c *client.Client, requests []goRequest) error {
	var actions []client.Action
	for _, r := range requests {
		switch target := (client.ItemRef{Bucket: r.Bucket, Key: r.Key.goKey()}); r.Op {
		case "set":
			actions = append(actions, target.Put(r.Value))
		case "add":
			actions = append(actions, target.Add(r.Delta))
		default:
			return fmt.Errorf("the Go driver lacks the action %s", r.Op)
		}
	}
	_, err := c.Transactions().Write(ctx, actions)
	return err
}

// goAttemptLog records the attempts of a client.
type goAttemptLog struct {
	mu    sync.Mutex
	ended []recordedAttempt
	// calls counts the calls in progress. They stand for the open attempts, whose start a Tracer does not see.
	calls atomic.Int64
}

func (l *goAttemptLog) tracer() client.Tracer {
	return client.Tracer{
		Begin: func(ctx context.Context, _ client.TracedCall) context.Context {
			l.calls.Add(1)
			return ctx
		},
		End: func(context.Context, error) { l.calls.Add(-1) },
		Attempt: func(_ context.Context, a client.TracedAttempt) {
			recorded := recordedAttempt{Address: a.Addr, Ms: a.Took.Milliseconds()}
			if e, ok := errors.AsType[*client.Error](a.Err); ok {
				recorded.Reason = cmp.Or(e.Reason, "UNREACHABLE")
				if e.Code == codes.Canceled {
					recorded.Reason = "ABANDONED"
				}
			}
			l.mu.Lock()
			defer l.mu.Unlock()
			l.ended = append(l.ended, recorded)
		},
	}
}

func (l *goAttemptLog) list() []recordedAttempt {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Concat(l.ended, slices.Repeat([]recordedAttempt{{Waiting: true}}, int(l.calls.Load())))
}

func (k key) goKey() client.Key { return client.NewKey(string(k[0]), string(k[1])) }

func itemOf(read *client.Result) (it item) {
	for _, version := range read.Versions {
		if !version.Tombstone {
			it.Values = append(it.Values, version.Value)
		}
	}
	return it
}
