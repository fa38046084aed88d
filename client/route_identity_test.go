package client_test

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

type dialFunc = func(context.Context, string) (net.Conn, error)

// startNamedCluster starts a cluster and returns a dial function for it.
func startNamedCluster(t *testing.T, name string, n int) (*memcluster.Cluster, dialFunc) {
	t.Helper()
	cluster := memcluster.StartWith(t, func(c *config.Config) { c.Cluster = name }, strings.Split("a b c", " ")[:n]...)
	return cluster, cluster.DialDirect
}

// fakeNetwork is a fake network in which an address can be reassigned to another node.
type fakeNetwork struct {
	mu          sync.Mutex
	defaultDial dialFunc
	routes      map[string]dialFunc
	conns       map[string][]net.Conn
}

func newFakeNetwork(fallback dialFunc) *fakeNetwork {
	return &fakeNetwork{defaultDial: fallback, routes: map[string]dialFunc{}, conns: map[string][]net.Conn{}}
}

func (s *fakeNetwork) dial(ctx context.Context, addr string) (net.Conn, error) {
	s.mu.Lock()
	dial := s.routes[addr]
	s.mu.Unlock()
	if dial == nil {
		dial = s.defaultDial
	}
	conn, err := dial(ctx, addr)
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.conns[addr] = append(s.conns[addr], conn)
	}
	return conn, err
}

// reassign breaks the connections to addr, and sends new ones to the first node behind dial.
func (s *fakeNetwork) reassign(addr string, dial dialFunc) {
	s.mu.Lock()
	s.routes[addr] = func(ctx context.Context, _ string) (net.Conn, error) { return dial(ctx, "n1:7400") }
	conns := s.conns[addr]
	s.mu.Unlock()
	for _, conn := range conns {
		_ = conn.Close() // it may be closed already
	}
	synctest.Wait()
}

func openWithDialer(t *testing.T, dial dialFunc, addrs ...string) *client.Client {
	t.Helper()
	c, err := client.Open(t.Context(), addrs, client.DialWith(dial))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() }) // never fails
	return c
}

func countItems(ctx context.Context, c *client.Client) (n int, err error) {
	for page, err := range c.Scan(ctx, bucket, client.ScanOptions{}) {
		if err != nil {
			return n, err
		}
		n += len(page.Items)
	}
	return n, nil
}

// checkClientUsesCluster checks that c reads from and writes to the named cluster. For each i in
// [from, to), it writes three items: over a session, as a unary call and in a batch.
func checkClientUsesCluster(t *testing.T, c *client.Client, name string, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		key := client.NewKey(fmt.Sprint("k", i), "")
		mustPut(t, c, key, "small")
		mustPut(t, c, client.NewKey(fmt.Sprint("large", i), ""), strings.Repeat("x", 300<<10))
		batch := []client.PutItem{{Key: client.NewKey(fmt.Sprint("batch", i), ""), Value: []byte("v")}}
		if err := c.BatchPut(t.Context(), bucket, batch)[0].Err; err != nil {
			t.Fatalf("batch: %v", err)
		}
		if value, err := mustGet(t, c, key).Value(); string(value) != "small" {
			t.Fatalf("read %q, %v", value, err)
		}
		if n, err := countItems(t.Context(), c); n != 3*(i+1) || err != nil {
			t.Fatalf("scanned %d items, %v; want %d", n, err, 3*(i+1))
		}
		if s, err := c.Status(t.Context()); err != nil || s.Cluster != name {
			t.Fatalf("status: %+v, %v", s, err)
		}
		time.Sleep(client.DefaultRefresh / 2)
	}
}

func TestClientStaysInItsCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shop, dialShop := startNamedCluster(t, "shop", 3)
		staging, dialStaging := startNamedCluster(t, "staging", 1)
		network := newFakeNetwork(dialShop)
		network.reassign("stray:7400", dialStaging) // a seed that never was in the cluster
		c := openWithDialer(t, network.dial, shop.Addrs()[0], "stray:7400")
		checkClientUsesCluster(t, c, "shop", 0, 2)
		network.reassign(shop.Addrs()[0], dialStaging)
		checkClientUsesCluster(t, c, "shop", 2, 8)
		if n, err := countItems(t.Context(), openClient(t, staging)); n != 0 || err != nil {
			t.Errorf("the other cluster has %d items, %v", n, err)
		}
	})
}

func TestClientWithOnlyForeignNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shop, dialShop := startNamedCluster(t, "shop", 1)
		_, dialStaging := startNamedCluster(t, "staging", 1)
		network, addr := newFakeNetwork(dialShop), shop.Addrs()[0]
		c, key := openWithDialer(t, network.dial, addr), client.NewKey("k", "")
		mustPut(t, c, key, "before")
		network.reassign(addr, dialStaging)
		_, putErr := c.Put(t.Context(), bucket, key, nil)
		_, getErr := c.Get(t.Context(), bucket, key)
		_, scanErr := countItems(t.Context(), c)
		errs := map[string]error{"put": putErr, "get": getErr, "scan": scanErr, "drop": c.DropBucket(t.Context(), "b")}
		for _, errs["watch"] = range c.Watch(timeoutContext(t), bucket, client.WatchOptions{}) {
			break
		}
		for op, err := range errs {
			if e, ok := errors.AsType[*client.Error](err); !ok || e.Reason != "WRONG_CLUSTER" ||
				!e.Is(client.ErrPermission) {
				t.Errorf("%s: %v, want WRONG_CLUSTER", op, err)
			}
		}
		network.reassign(addr, dialShop)
		if value, err := mustGet(t, c, key).Value(); string(value) != "before" {
			t.Errorf("after the node's return: %q, %v", value, err)
		}
	})
}

// Applications treat ErrPermission as permanent. During an outage the client must therefore return
// ErrConnect, even if a seed that belongs to another cluster rejects the call.
func TestForeignNodeDoesNotMaskAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shop, dialShop := startNamedCluster(t, "shop", 1)
		_, dialStaging := startNamedCluster(t, "staging", 1)
		network := newFakeNetwork(dialShop)
		network.reassign("stray:7400", dialStaging)
		c := openWithDialer(t, network.dial, shop.Addrs()[0], "stray:7400")
		network.reassign(shop.Addrs()[0], func(context.Context, string) (net.Conn, error) {
			return nil, syscall.ECONNREFUSED
		})
		for range 4 {
			if _, err := c.Put(t.Context(), bucket, client.NewKey("k", ""), nil); !errors.Is(err, client.ErrConnect) {
				t.Errorf("got %v, want ErrConnect", err)
			}
		}
	})
}

func TestNodeRejectsCallsForAnotherCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		conn, err := grpc.NewClient("passthrough:///"+cluster.Addrs()[0],
			grpc.WithContextDialer(cluster.DialDirect), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		kv, admin := pb.NewKVClient(conn), pb.NewClusterClient(conn)
		ring, err := admin.Ring(t.Context(), &pb.RingRequest{})
		if err != nil {
			t.Fatal(err)
		}
		key := &pb.ItemKey{PartitionKey: []byte("k")}
		for id, want := range map[string]codes.Code{
			"":                                      codes.OK, // the ID is optional
			hex.EncodeToString(ring.GetClusterId()): codes.OK,
			strings.Repeat("ab", 16):                codes.PermissionDenied,
			"abab":                                  codes.InvalidArgument,
			"shop":                                  codes.InvalidArgument,
		} {
			ctx := timeoutContext(t)
			if id != "" {
				ctx = metadata.AppendToOutgoingContext(ctx, "starling-cluster-id", id)
			}
			errs := map[string]error{}
			_, errs["put"] = kv.Put(ctx, &pb.PutRequest{Key: key})
			_, errs["status"] = admin.Status(ctx, &pb.StatusRequest{})
			scan, scanErr := kv.Scan(ctx, &pb.ScanRequest{})
			session, sessionErr := kv.Session(ctx)
			if err := errors.Join(scanErr, sessionErr); err != nil {
				t.Fatal(err)
			}
			// If Send fails, Recv returns the reason.
			_ = session.Send(&pb.SessionRequests{Requests: []*pb.SessionRequest{
				{Id: 1, Body: &pb.SessionRequest_Get{Get: &pb.GetRequest{Key: key}}},
			}})
			_, errs["scan"] = scan.Recv()
			_, errs["session"] = session.Recv()
			for op, err := range errs {
				if status.Code(err) != want {
					t.Errorf("%s for cluster %q: %v, want %v", op, id, err, want)
				}
			}
		}
	})
}
