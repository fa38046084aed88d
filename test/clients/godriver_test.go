//go:build unix

package clients

import (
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
	"time"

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
	Options                  struct {
		Timeout   int64 `json:"timeout_ms"`
		TTL       int64 `json:"ttl_ms"`
		CA        string
		TokenFile string `json:"token_file"`
	}
}

// goDriver implements the part of the driver protocol that the tests of attempts and credentials use.
type goDriver struct {
	clients sync.Map // *client.Client by name
	leases  sync.Map // context.CancelFunc by request ID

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
				d.send(fields{"id": r.ID, "error": libraryError{Message: err.Error()}})
			} else {
				d.send(fields{"id": r.ID, "result": result})
			}
		}()
	}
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
	c, k := opened.(*client.Client), client.NewKey(string(r.Key[0]), string(r.Key[1]))
	var options []client.CallOption
	if r.Options.Timeout > 0 {
		options = append(options, client.Timeout(time.Duration(r.Options.Timeout)*time.Millisecond))
	}
	switch r.Op {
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
			items = append(items, client.PutItem{Key: client.NewKey(string(each[0]), string(each[1])), Value: r.Values[i]})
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
		release, _ := d.leases.Load(r.Target)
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
	c, err := client.Open(ctx, r.Addresses, options...)
	if err == nil {
		d.clients.Store(r.Client, c)
	}
	return err
}

func (d *goDriver) hold(ctx context.Context, c *client.Client, r goRequest) error {
	held, err := lease.Acquire(ctx, c, r.Name, lease.TTL(time.Duration(r.Options.TTL)*time.Millisecond))
	if err != nil {
		return err
	}
	wanted, release := context.WithCancel(ctx)
	defer release()
	d.leases.Store(r.ID, release)
	d.send(fields{"id": r.ID, "event": event{Type: "held"}})
	select {
	case <-wanted.Done():
		return held.Release()
	case <-held.Context().Done():
		d.send(fields{"id": r.ID, "event": event{Type: "lost"}})
		return context.Cause(held.Context())
	}
}

func itemOf(read *client.Result) (it item) {
	for _, version := range read.Versions {
		if !version.Tombstone {
			it.Values = append(it.Values, version.Value)
		}
	}
	return it
}
