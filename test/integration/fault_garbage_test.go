package integration

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	reflectpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

const testMaxValueBytes = 1 << 20 // the value size limit of the clusters in this file

// Invalid client requests are rejected with a reason and have no effect.
func TestBadRequests(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Configure: func(i int, cfg *config.Config) {
			withLongSlowReplicaWait(i, cfg)
			cfg.MaxValueBytes = testMaxValueBytes
		}})
		for _, test := range []struct {
			name string
			run  func(c *cluster)
		}{
			{"keys, buckets and levels", testInvalidArguments},
			{"contexts", testInvalidContexts},
			{"request ids", testInvalidRequestIDs},
			{"services of each port", testServicesPerPort},
		} {
			c.step(test.name, func() {
				test.run(c)
				c.checkAllNodesServe()
			})
		}
	})
}

// Garbage sent to any port is rejected with a clear error or dropped, allocates little memory, and
// does not affect other clients.
func TestGarbageInputIsRejected(t *testing.T) {
	long.Test(t)
	c := newCluster(t, testcluster.Options{RealGossip: true, Configure: func(_ int, cfg *config.Config) {
		cfg.MaxValueBytes = testMaxValueBytes
	}})
	for _, test := range []struct {
		name  string
		alloc uint64 // bytes that all five nodes and the test itself may allocate meanwhile
		run   func(c *cluster)
	}{
		{"noise on every port", 256 << 20, testGarbageOnEveryPort},
		{"frames that claim a gigabyte", 64 << 20, testHugeLengthPrefixes},
		{"values over the limit", 256 << 20, testValueSizeLimit},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := c.forSubtest(t)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			test.run(c)
			runtime.ReadMemStats(&after)
			if grown := after.TotalAlloc - before.TotalAlloc; grown > test.alloc {
				t.Errorf("allocated %d MiB, at most %d are expected", grown>>20, test.alloc>>20)
			}
			c.checkAllNodesServe()
		})
	}
}

// checkAllNodesServe checks that every node is still running and serves reads and writes.
func (c *cluster) checkAllNodesServe() {
	c.t.Helper()
	c.WaitReady()
	for i := range c.Size() {
		if err := c.Node(i).Err(); err != nil {
			c.t.Fatalf("%s stopped: %v", c.Name(i), err)
		}
		k := key(fmt.Sprintf("after-%s-%d", time.Now().Format(time.RFC3339Nano), i), "")
		c.put(i, &pb.PutRequest{Key: k, Value: []byte("fine"), Options: &pb.WriteOptions{W: levelAll}})
		c.checkValues((i+1)%c.Size(), "", k, "fine")
	}
}

func testGarbageOnEveryPort(c *cluster) {
	rng := mathrand.NewChaCha8([32]byte{1})
	silent := make([]net.Conn, 0, 4)
	for _, addr := range []string{c.ClientAddr(1), c.PeerAddr(1), c.HTTPAddr(1), c.GossipAddr(1)} {
		for round := range 40 {
			noise := make([]byte, 1+round*100)
			_, _ = rng.Read(noise) // it always succeeds
			prefix := ""
			switch round % 4 {
			case 1:
				prefix = http2.ClientPreface
			case 2:
				prefix = "GET /metrics HTTP/1.1\r\n"
			case 3:
				prefix = "\xf4\x0dstarling:test" // the label of this cluster's gossip
			}
			sendTCP(c.t, addr, append([]byte(prefix), noise...))
		}
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			c.t.Fatal(err)
		}
		silent = append(silent, conn)
	}
	udp, err := net.Dial("udp", c.GossipAddr(1))
	if err != nil {
		c.t.Fatal(err)
	}
	for round := range 400 {
		noise := make([]byte, 1+round*3)
		_, _ = rng.Read(noise)
		if round%2 == 0 {
			noise = append([]byte("\xf4\x0dstarling:test"), noise...)
		}
		if _, err := udp.Write(noise); err != nil {
			c.t.Fatal(err)
		}
	}
	_ = udp.Close()
	c.Eventually("the noise on the gossip port is in the log", func() bool {
		return strings.Contains(c.Log(1), "rejected non-gossip traffic")
	})
	c.checkAllNodesServe() // while the idle connections are still open
	for _, conn := range silent {
		_ = conn.Close()
	}
}

// sendTCP sends noise and discards the response until the server closes the connection or a short
// deadline passes.
func sendTCP(t testing.TB, addr string, noise []byte) {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(200 * time.Millisecond))
	_, _ = conn.Write(noise) // the server may close the connection mid-write
	_, _ = io.Copy(io.Discard, io.LimitReader(conn, 1<<20))
}

func testHugeLengthPrefixes(c *cluster) {
	for _, at := range []struct{ addr, method string }{
		{c.ClientAddr(2), "/starling.v1.KV/Put"},
		{c.PeerAddr(2), "/starling.v1.Replica/Requests"},
		{c.PeerAddr(2), "/starling.v1.Replica/Bulk"},
	} {
		for range 5 {
			if code := sendLengthPrefix(c.t, at.addr, at.method, 1<<30); code != codes.ResourceExhausted {
				c.t.Errorf("%s: a message of 1 GiB is answered with %v", at.method, code)
			}
		}
	}
}

// sendLengthPrefix calls a method over raw HTTP/2, sending only the length prefix of a message of the given
// size. It returns the gRPC status code.
func sendLengthPrefix(t testing.TB, addr, method string, size uint32) codes.Code {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(callTimeout))
	framer := http2.NewFramer(conn, conn)
	framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	var headers bytes.Buffer
	encoder := hpack.NewEncoder(&headers)
	for _, kv := range [][2]string{
		{":method", "POST"}, {":scheme", "http"}, {":path", method}, {":authority", "test"},
		{"content-type", "application/grpc+proto"}, {"te", "trailers"},
	} {
		if err := encoder.WriteField(hpack.HeaderField{Name: kv[0], Value: kv[1]}); err != nil {
			t.Fatal(err)
		}
	}
	_, err = io.WriteString(conn, http2.ClientPreface)
	for _, step := range []func() error{
		func() error { return err },
		func() error { return framer.WriteSettings() },
		func() error {
			return framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: headers.Bytes(), EndHeaders: true})
		},
		func() error { return framer.WriteData(1, false, binary.BigEndian.AppendUint32([]byte{0}, size)) },
	} {
		if err := step(); err != nil {
			t.Fatal(err)
		}
	}
	for {
		frame, err := framer.ReadFrame()
		if err != nil {
			t.Fatalf("%s: no response to a length prefix of %d bytes: %v", method, size, err)
		}
		if f, ok := frame.(*http2.MetaHeadersFrame); ok && f.StreamEnded() {
			for _, field := range f.Fields {
				var code codes.Code
				if field.Name == "grpc-status" && code.UnmarshalJSON([]byte(field.Value)) == nil {
					return code
				}
			}
			t.Fatalf("%s: an answer without a status", method)
		}
	}
}

func testInvalidArguments(c *cluster) {
	good := key("good", "")
	long := strings.Repeat("k", 64<<10+1)
	for _, bad := range []struct {
		name   string
		bucket string
		key    *pb.ItemKey
		level  *pb.Consistency
		code   codes.Code
		reason pb.Reason
	}{
		{"no key", "", nil, nil, codes.InvalidArgument, pb.Reason_REASON_INVALID_ARGUMENT},
		{"an empty partition key", "", key("", "s"), nil, codes.InvalidArgument, pb.Reason_REASON_INVALID_ARGUMENT},
		{"a long partition key", "", key(long, ""), nil, codes.InvalidArgument, pb.Reason_REASON_INVALID_ARGUMENT},
		{"a long sort key", "", key("p", long), nil, codes.InvalidArgument, pb.Reason_REASON_INVALID_ARGUMENT},
		{"an unknown bucket", "nowhere", good, nil, codes.NotFound, pb.Reason_REASON_UNKNOWN_BUCKET},
		{"a bucket with a long name", strings.Repeat("b", 1<<20), good, nil, codes.NotFound, pb.Reason_REASON_UNKNOWN_BUCKET},
		{"level 9 of 3", "", good, consistencyReplicas(9), codes.InvalidArgument, pb.Reason_REASON_INVALID_CONSISTENCY},
		{"level 4 of 3", "", good, consistencyReplicas(4), codes.InvalidArgument, pb.Reason_REASON_INVALID_CONSISTENCY},
		{"level 0", "", good, consistencyReplicas(0), codes.InvalidArgument, pb.Reason_REASON_INVALID_CONSISTENCY},
		{"level 4294967295", "", good, consistencyReplicas(1<<32 - 1),
			codes.InvalidArgument, pb.Reason_REASON_INVALID_CONSISTENCY},
		{"a level that does not exist", "", good, consistencyLevel(99),
			codes.InvalidArgument, pb.Reason_REASON_INVALID_CONSISTENCY},
	} {
		for i, call := range []func() error{
			func() error {
				_, err := c.tryPut(0, &pb.PutRequest{Bucket: bad.bucket, Key: bad.key, Value: []byte("x"), Options: &pb.WriteOptions{W: bad.level}})
				return err
			},
			func() error {
				_, err := c.tryGet(0, &pb.GetRequest{Bucket: bad.bucket, Key: bad.key, Options: &pb.ReadOptions{R: bad.level}})
				return err
			},
			func() error {
				ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
				defer cancel()
				_, err := c.KV(0).Delete(ctx, &pb.DeleteRequest{Bucket: bad.bucket, Key: bad.key, Options: &pb.WriteOptions{W: bad.level}})
				return err
			},
		} {
			what := fmt.Sprintf("%s: call %d", bad.name, i)
			err := call()
			wantReason(c.t, what, err, bad.reason)
			if status.Code(err) != bad.code {
				c.t.Errorf("%s: code %v, want %v", what, status.Code(err), bad.code)
			}
			if len(err.Error()) > 1000 {
				c.t.Errorf("%s: the message has %d bytes", what, len(err.Error()))
			}
		}
	}
	edge := key(long[1:], long[1:])
	c.put(1, &pb.PutRequest{Key: edge, Value: []byte("the longest keys")})
	c.checkValues(2, "", edge, "the longest keys")
}

func testValueSizeLimit(c *cluster) {
	k := key("large", "")
	value := bytes.Repeat([]byte("v"), testMaxValueBytes+1)
	_, err := c.tryPut(0, &pb.PutRequest{Key: k, Value: value})
	wantReason(c.t, "a value over the limit", err, pb.Reason_REASON_VALUE_TOO_LARGE)
	c.put(0, &pb.PutRequest{Key: k, Value: value[1:], Options: &pb.WriteOptions{W: levelAll}})
	c.checkValues(1, "", k, string(value[1:]))
}

// contextSealer returns a Sealer that encodes causal context tokens as this cluster's nodes do.
func (c *cluster) contextSealer() causal.Sealer {
	c.t.Helper()
	st, err := c.Status(0)
	if err != nil {
		c.t.Fatal(err)
	}
	return causal.NewSealer(st.GetClusterId())
}

func testInvalidContexts(c *cluster) {
	k, other := key("context", "bad"), key("context", "other")
	token := c.put(0, &pb.PutRequest{Key: k, Value: []byte("1")}).GetContext()
	foreign := c.put(0, &pb.PutRequest{Key: other, Value: []byte("1")}).GetContext()
	forged := bytes.Clone(token)
	forged[len(forged)/2] ^= 1
	bucket := c.lookUpBucket(0, "default").GetId()
	item := causal.ItemKey{Bucket: bucket, Partition: k.GetPartitionKey(), Sort: k.GetSortKey()}
	ahead := causal.NewHLC(time.Now().Add(time.Hour).UnixMilli(), 0)
	future := causal.NewPast([]causal.Dot{{Actor: 1, HLC: ahead}}, nil)
	for _, bad := range []struct {
		name  string
		token []byte
	}{
		{"noise", randomBytes(40)},
		{"one byte", []byte{1}},
		{"much noise", randomBytes(2 << 20)},
		{"a changed bit", forged},
		{"a cut token", token[:len(token)-1]},
		{"of another item", foreign},
		{"of another cluster", causal.NewSealer([]byte{1}).Seal(item, future)},
		{"from the future", c.contextSealer().Seal(item, future)},
	} {
		_, err := c.tryPut(1, &pb.PutRequest{Key: k, Value: []byte("2"), Context: bad.token})
		wantReason(c.t, "a put with a context: "+bad.name, err, pb.Reason_REASON_INVALID_CONTEXT)
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		_, err = c.KV(1).Delete(ctx, &pb.DeleteRequest{Key: k, Context: bad.token})
		cancel()
		wantReason(c.t, "a delete with a context: "+bad.name, err, pb.Reason_REASON_INVALID_CONTEXT)
	}
	c.checkValues(2, "", k, "1")
	c.checkNoFutureTimestamps()
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // it never fails
	return b
}

// checkNoFutureTimestamps checks that no node creates versions with future timestamps.
func (c *cluster) checkNoFutureTimestamps() {
	c.t.Helper()
	for i := range c.Size() {
		if c.Node(i) == nil {
			continue
		}
		k := key(fmt.Sprintf("clock-%s-%d", c.t.Name(), i), "")
		dot := causal.HLC(c.put(i, &pb.PutRequest{Key: k, Value: []byte("now")}).GetDot().GetHlc())
		if ahead := time.Until(dot.Time()); ahead > time.Second {
			c.t.Errorf("a write through %s is dated %v ahead", c.Name(i), ahead)
		}
	}
}

func testInvalidRequestIDs(c *cluster) {
	k := key("request ids", "")
	for _, bad := range []struct {
		name   string
		age    time.Duration
		reason pb.Reason
	}{
		{"from the future", -time.Hour, pb.Reason_REASON_CLOCK_OFFSET},
		{"a little from the future", -30 * time.Second, pb.Reason_REASON_CLOCK_OFFSET},
		{"too old", causal.RetryWindow + 2*time.Second, pb.Reason_REASON_REQUEST_TOO_OLD},
		{"of 1970", time.Duration(time.Now().UnixNano()), pb.Reason_REASON_REQUEST_TOO_OLD},
	} {
		for at := range c.Size() {
			id, err := causal.NewRequestID(time.Now().Add(-bad.age).UnixMilli(), rand.Reader)
			if err != nil {
				c.t.Fatal(err)
			}
			_, err = withRetries(c.tryPut, at, &pb.PutRequest{Key: k, Value: []byte("x"), RequestId: id[:]})
			wantReason(c.t, "a request id "+bad.name, err, bad.reason)
			if status.Code(err) != codes.FailedPrecondition {
				c.t.Errorf("a request id %s: code %v", bad.name, status.Code(err))
			}
		}
	}
	for _, id := range [][]byte{{1}, make([]byte, 16), randomBytes(17), bytes.Repeat([]byte{0xff}, 16)} {
		_, err := c.tryPut(0, &pb.PutRequest{Key: k, Value: []byte("x"), RequestId: id})
		wantReason(c.t, fmt.Sprintf("request id %x", id), err, pb.Reason_REASON_INVALID_ARGUMENT)
	}
	c.checkValues(3, "", k)
	c.checkNoFutureTimestamps()
}

// Each port exposes only its own services: reflection and health are on the client port, and the
// Replica service is only on the peer port.
func testServicesPerPort(c *cluster) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	for _, service := range []string{"", "starling.v1.KV", "starling.v1.Cluster"} {
		got, err := healthpb.NewHealthClient(c.Conn(0)).Check(ctx, &healthpb.HealthCheckRequest{Service: service})
		if err != nil || got.GetStatus() != healthpb.HealthCheckResponse_SERVING {
			c.t.Errorf("health of %q: %v, %v", service, got, err)
		}
	}
	served := listServices(ctx, c.t, c.Conn(0))
	for _, service := range []string{"starling.v1.KV", "starling.v1.Cluster", "grpc.health.v1.Health"} {
		if !slices.Contains(served, service) {
			c.t.Errorf("reflection on the client port does not list %s: %v", service, served)
		}
	}
	if slices.Contains(served, "starling.v1.Replica") {
		c.t.Error("reflection lists Replica on the client port")
	}
	stream, err := peerpb.NewReplicaClient(c.Conn(0)).Requests(ctx)
	if err == nil {
		_, err = stream.Recv()
	}
	if status.Code(err) != codes.Unimplemented {
		c.t.Errorf("Replica on the client port: %v", err)
	}
	peer, err := grpc.NewClient("passthrough:///"+c.PeerAddr(0), grpc.WithContextDialer(c.Dial),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		c.t.Fatal(err)
	}
	defer peer.Close()
	if _, err := pb.NewKVClient(peer).Get(ctx, &pb.GetRequest{Key: key("k", "")}); status.Code(err) != codes.Unimplemented {
		c.t.Errorf("KV on the peer port: %v", err)
	}
	checkWrongClusterRejected(ctx, c, peer)
	for path, want := range map[string]int{"/healthz": 200, "/readyz": 200, "/metrics": 200, "/../etc/passwd": 404, "/debug/pprof/": 404} {
		resp, err := c.HTTPClient().Get("http://" + c.HTTPAddr(0) + path)
		if err != nil {
			c.t.Error(err)
			continue
		}
		_ = resp.Body.Close()
		if resp.StatusCode != want {
			c.t.Errorf("GET %s: %d, want %d", path, resp.StatusCode, want)
		}
	}
}

func listServices(ctx context.Context, t testing.TB, conn *grpc.ClientConn) (services []string) {
	t.Helper()
	stream, err := reflectpb.NewServerReflectionClient(conn).ServerReflectionInfo(ctx)
	if err != nil {
		t.Fatal(err)
	}
	err = stream.Send(&reflectpb.ServerReflectionRequest{MessageRequest: &reflectpb.ServerReflectionRequest_ListServices{}})
	if err != nil {
		t.Fatal(err)
	}
	resp, err := stream.Recv()
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range resp.GetListServicesResponse().GetService() {
		services = append(services, s.GetName())
	}
	_ = stream.CloseSend()
	return services
}

// checkWrongClusterRejected checks that the peer port rejects a Hello from another cluster.
func checkWrongClusterRejected(ctx context.Context, c *cluster, peer *grpc.ClientConn) {
	c.t.Helper()
	id := c.ID(0)
	for name, hello := range map[string]*peerpb.Hello{
		"another name": {Protocol: 1, Cluster: "other", NodeId: randomBytes(16), ToNodeId: id[:]},
		"another id":   {Protocol: 1, Cluster: "test", ClusterId: randomBytes(16), NodeId: randomBytes(16), ToNodeId: id[:]},
	} {
		stream, err := peerpb.NewReplicaClient(peer).Requests(ctx)
		if err == nil {
			err = stream.Send(&peerpb.Frame{Hello: hello})
		}
		if err == nil {
			_, err = stream.Recv()
		}
		if status.Code(err) != codes.PermissionDenied || reasonOf(err) != "WRONG_CLUSTER" {
			c.t.Errorf("a Hello with %s: %v", name, err)
		}
	}
}
