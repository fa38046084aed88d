//go:build unix

package chaos

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const largeValueBucket = "large"

// valueStore reads and writes values through one of the client APIs. Each has its own connections.
type valueStore interface {
	// set replaces all versions of an item.
	set(ctx context.Context, key string, value []byte) error
	// get returns the values of an item.
	get(ctx context.Context, key string) ([][]byte, error)
}

// largeValueLoad runs clients that alternately write and read a large value. A value is a sequence number
// followed by incompressible bytes that are the same for all values.
type largeValueLoad struct {
	body      []byte
	sharedKey bool
	clients   []*valueClient
	start     time.Time
	cancel    context.CancelFunc
	wg        sync.WaitGroup
	finishing atomic.Bool // a client stops once it has written and read

	mu       sync.Mutex
	failures map[string]int // by error text
}

type valueClient struct {
	store valueStore
	key   string
	// writes and reads count successful calls, and are guarded by largeValueLoad.mu. writes is also the
	// sequence number of the last acknowledged value.
	writes, reads uint64
}

func startLargeValueLoad(
	ctx context.Context, t *testing.T, s memoryScenario, nodes []memoryLimitedNode,
) *largeValueLoad {
	l := &largeValueLoad{
		body: make([]byte, cmp.Or(s.valueBytes, 16<<20)-8), sharedKey: s.sharedKey, failures: make(map[string]int),
	}
	_, _ = rand.NewChaCha8([32]byte{}).Read(l.body) // never fails
	for i := range cmp.Or(s.clients, 64) {
		c := &valueClient{store: s.connect(t, nodes[i%len(nodes)].addrs.Client), key: "shared"}
		if !s.sharedKey {
			c.key = fmt.Sprint("key", i)
		}
		l.clients = append(l.clients, c)
	}
	ctx, l.cancel = context.WithCancel(ctx)
	l.start = time.Now()
	for _, c := range l.clients {
		l.wg.Go(func() { l.runClient(ctx, t, c) })
	}
	return l
}

func (l *largeValueLoad) runClient(ctx context.Context, t *testing.T, c *valueClient) {
	value := slices.Concat(make([]byte, 8), l.body)
	for ctx.Err() == nil && (c.reads == 0 || !l.finishing.Load()) {
		binary.BigEndian.PutUint64(value, c.writes+1)
		l.retryAndCount(ctx, &c.writes, func(ctx context.Context) error { return c.store.set(ctx, c.key, value) })
		l.retryAndCount(ctx, &c.reads, func(ctx context.Context) error { return l.readAndVerify(ctx, t, c) })
	}
}

var digitsPattern = regexp.MustCompile(`\d+`)

// retryAndCount retries a call until it succeeds, and then increments successes.
func (l *largeValueLoad) retryAndCount(ctx context.Context, successes *uint64, call func(context.Context) error) {
	_ = retryUntilDone(ctx, func() error { // fails only when the load stops
		callCtx, cancel := context.WithTimeout(ctx, 2*time.Minute)
		defer cancel()
		err := call(callCtx)
		l.mu.Lock()
		defer l.mu.Unlock()
		if err == nil {
			*successes++
		} else if ctx.Err() == nil {
			l.failures[fmt.Sprintf("%.90s", digitsPattern.ReplaceAllString(status.Convert(err).Message(), "N"))]++
		}
		return err
	})
}

// readAndVerify reads a client's item, and fails the test if a value is damaged or the last acknowledged
// write is missing. On a shared key, another client's write may have replaced it.
func (l *largeValueLoad) readAndVerify(ctx context.Context, t *testing.T, c *valueClient) error {
	values, err := c.store.get(ctx, c.key)
	if err != nil {
		return err
	}
	newest := uint64(0)
	for _, v := range values {
		if len(v) < 8 || !bytes.Equal(v[8:], l.body) {
			t.Errorf("%s has a damaged value of %d bytes", c.key, len(v))
			return nil
		}
		newest = max(newest, binary.BigEndian.Uint64(v))
	}
	if c.writes > 0 && (newest == 0 || !l.sharedKey && newest < c.writes) {
		t.Errorf("%s has write %d, but write %d was acknowledged", c.key, newest, c.writes)
	}
	return nil
}

// hasProgressed reports whether every client has written and read. Concurrent writes to a shared key
// often exceed the item's size limit, so in that case a quarter of the clients is enough.
func (l *largeValueLoad) hasProgressed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	done := 0
	for _, c := range l.clients {
		if c.reads > 0 {
			done++
		}
	}
	return done == len(l.clients) || l.sharedKey && done >= len(l.clients)/4
}

func (l *largeValueLoad) stop() {
	l.cancel()
	l.wg.Wait()
}

// verify reads every item after the load has stopped.
func (l *largeValueLoad) verify(ctx context.Context, t *testing.T) {
	for _, c := range l.clients {
		if err := retryUntilDone(ctx, func() error { return l.readAndVerify(ctx, t, c) }); err != nil {
			t.Errorf("failed to read %s: %v", c.key, err)
		}
		if l.sharedKey {
			return
		}
	}
}

func (l *largeValueLoad) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var writes, reads uint64
	for _, c := range l.clients {
		writes, reads = writes+c.writes, reads+c.reads
	}
	return fmt.Sprintf("%d writes and %d reads in %v; failures: %v",
		writes, reads, time.Since(l.start).Round(time.Second), l.failures)
}

// goClientStore uses package client.
type goClientStore struct{ c *client.Client }

func connectGoClient(t *testing.T, addr string) valueStore {
	c, err := client.Open(t.Context(), []string{addr})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return goClientStore{c}
}

func (s goClientStore) set(ctx context.Context, key string, value []byte) error {
	_, err := s.c.Set(ctx, largeValueBucket, client.NewKey(key, ""), value, client.Strict())
	return err
}

func (s goClientStore) get(ctx context.Context, key string) (values [][]byte, err error) {
	res, err := s.c.Get(ctx, largeValueBucket, client.NewKey(key, ""), client.Strict())
	if err != nil {
		return nil, err
	}
	for _, v := range res.Versions {
		values = append(values, v.Value)
	}
	return values, nil
}

// unaryStore makes plain gRPC calls, as a generated client in another language does. It does not
// declare the size of its requests.
type unaryStore struct{ kv pb.KVClient }

func connectUnary(t *testing.T, addr string) valueStore { return dialKV(t, addr) }

func dialKV(t *testing.T, addr string) unaryStore {
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(256<<20)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	// Connect now, because a busy client can miss the node's handshake timeout.
	_, err = healthpb.NewHealthClient(conn).Check(t.Context(), &healthpb.HealthCheckRequest{}, grpc.WaitForReady(true))
	if err != nil {
		t.Fatal(err)
	}
	return unaryStore{pb.NewKVClient(conn)}
}

var (
	strictWrite = &pb.WriteOptions{Mode: pb.QuorumMode_QUORUM_MODE_STRICT}
	strictRead  = &pb.ReadOptions{Mode: pb.QuorumMode_QUORUM_MODE_STRICT}
)

func itemKey(key string) *pb.ItemKey { return &pb.ItemKey{PartitionKey: []byte(key)} }

func setRequest(key string, value []byte) *pb.PutRequest {
	return &pb.PutRequest{
		Bucket: largeValueBucket, Key: itemKey(key), Value: value, Context: []byte("*"), Options: strictWrite,
	}
}

func valuesOf(versions []*pb.Version) (values [][]byte) {
	for _, v := range versions {
		values = append(values, v.GetValue())
	}
	return values
}

func (s unaryStore) set(ctx context.Context, key string, value []byte) error {
	_, err := s.kv.Put(ctx, setRequest(key, value))
	return err
}

func (s unaryStore) get(ctx context.Context, key string) ([][]byte, error) {
	res, err := s.kv.Get(ctx, &pb.GetRequest{Bucket: largeValueBucket, Key: itemKey(key), Options: strictRead})
	return valuesOf(res.GetVersions()), err
}

// sessionStore writes on a Session stream.
type sessionStore struct{ unaryStore }

func connectSession(t *testing.T, addr string) valueStore { return sessionStore{dialKV(t, addr)} }

func (s sessionStore) set(ctx context.Context, key string, value []byte) error {
	stream, err := s.kv.Session(ctx)
	if err != nil {
		return err
	}
	// If Send fails, Recv returns the cause.
	_ = stream.Send(&pb.SessionRequests{Requests: []*pb.SessionRequest{
		{Id: 1, Body: &pb.SessionRequest_Put{Put: setRequest(key, value)}},
	}})
	frame, err := stream.Recv()
	if err != nil {
		return err
	}
	return status.ErrorProto(frame.GetReplies()[0].GetError())
}

// batchStore writes with BatchPut. It reads with a Query, and with a BatchGet that includes the items
// of other clients.
type batchStore struct{ unaryStore }

func connectBatch(t *testing.T, addr string) valueStore { return batchStore{dialKV(t, addr)} }

func (s batchStore) set(ctx context.Context, key string, value []byte) error {
	res, err := s.kv.BatchPut(ctx, &pb.BatchPutRequest{
		Bucket: largeValueBucket, Options: strictWrite,
		Items: []*pb.BatchPutItem{{Key: itemKey(key), Value: value, Context: []byte("*")}},
	})
	if err != nil {
		return err
	}
	return status.ErrorProto(res.GetResults()[0].GetError())
}

func (s batchStore) get(ctx context.Context, key string) ([][]byte, error) {
	batch := &pb.BatchGetRequest{Bucket: largeValueBucket}
	for i := range 16 {
		batch.Keys = append(batch.Keys, itemKey(fmt.Sprint("key", i)))
	}
	if _, err := s.kv.BatchGet(ctx, batch); err != nil {
		return nil, err
	}
	page, err := s.kv.Query(ctx, &pb.QueryRequest{
		Bucket: largeValueBucket, PartitionKey: []byte(key), Options: strictRead,
	})
	if len(page.GetItems()) == 0 {
		return nil, err
	}
	return valuesOf(page.GetItems()[0].GetVersions()), nil
}
