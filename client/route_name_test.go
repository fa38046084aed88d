package client_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

type ipDialer = func(context.Context) (net.Conn, error)

func dialFrozen(context.Context) (net.Conn, error) {
	conn, _ := net.Pipe()
	return conn, nil
}

func dialDropped(ctx context.Context) (net.Conn, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func dialRefused(context.Context) (net.Conn, error) { return nil, syscall.ECONNREFUSED }

func dialNode(cluster *testcluster.Cluster, i int) ipDialer {
	return func(ctx context.Context) (net.Conn, error) { return cluster.Dial(ctx, cluster.ClientAddr(i)) }
}

// scriptedName is the name db.test, whose resolver rotates its answer. No other address is reachable, so calls cannot
// escape to the advertised ones.
type scriptedName struct {
	mu      sync.Mutex
	ips     []string
	targets map[string]ipDialer
}

// set replaces the name's IP addresses with a new one for each target.
func (n *scriptedName) set(targets ...ipDialer) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.ips = nil
	for _, target := range targets {
		ip := fmt.Sprintf("127.0.1.%d", len(n.targets))
		n.ips, n.targets[ip+":7400"] = append(n.ips, ip), target
	}
}

func (n *scriptedName) lookup(_ context.Context, host string) ([]string, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if host != "db.test" {
		return nil, &net.DNSError{Err: "no such host", Name: host}
	}
	found := n.ips
	n.ips = slices.Concat(found[len(found)-1:], found[:len(found)-1])
	return found, nil
}

func (n *scriptedName) dial(ctx context.Context, addr string) (net.Conn, error) {
	n.mu.Lock()
	target := n.targets[addr]
	n.mu.Unlock()
	if target == nil {
		target = dialRefused
	}
	return target(ctx)
}

func openName(t *testing.T, targets ...ipDialer) (*client.Client, *scriptedName, error) {
	n := &scriptedName{targets: make(map[string]ipDialer)}
	n.set(targets...)
	c, err := client.Open(t.Context(), []string{"db.test:7400"}, client.DialWith(n.dial), client.LookUpWith(n.lookup))
	if err == nil {
		t.Cleanup(func() { _ = c.Close() })
	}
	return c, n, err
}

func TestNameIsTriedAtAllIPAddresses(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		healthy := dialNode(testcluster.New(t, testcluster.Options{Nodes: 1}), 0)
		starting := dialNode(testcluster.New(t, testcluster.Options{Nodes: 2, UnstartedNodes: []int{1}, SkipWaitReady: true}), 0)
		for name, bad := range map[string][]ipDialer{
			"frozen":   {dialFrozen, dialFrozen, dialFrozen, dialFrozen},
			"dropped":  {dialDropped, dialDropped, dialDropped, dialDropped},
			"starting": {starting, starting},
			"mixed":    {dialRefused, dialFrozen, dialDropped},
		} {
			c, _, err := openName(t, append(bad, healthy)...)
			if err != nil {
				t.Errorf("%s: %v", name, err)
				continue
			}
			for i := range 3 {
				start := time.Now()
				if _, err := c.Set(t.Context(), "default", client.NewKey("k", ""), nil); err != nil {
					t.Errorf("%s: %v", name, err)
				}
				if took := time.Since(start); i > 0 && took >= 100*time.Millisecond { // in fake time
					t.Errorf("%s: call %d still waited %v", name, i+1, took)
				}
			}
		}
		if _, _, err := openName(t, dialRefused, dialRefused); !errors.Is(err, client.ErrConnect) {
			t.Errorf("got %v from a name that refuses everywhere, want ErrConnect", err)
		}
	})
}

func TestNameMovesToOtherIPAddresses(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Options{Nodes: 3})
		c, name, err := openName(t, dialNode(cluster, 0))
		if err != nil {
			t.Fatal(err)
		}
		name.set(dialFrozen, dialNode(cluster, 1))
		cluster.Stop(0)
		cluster.Eventually("a call succeeds", func() bool {
			_, err := c.Get(t.Context(), "default", client.NewKey("k", ""))
			return err == nil || errors.Is(err, client.ErrNotFound)
		})
	})
}
