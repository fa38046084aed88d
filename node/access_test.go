package node

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TestUsersWithLimitedPermissions checks that users cannot exceed their permissions in ways that
// have leaked data from other systems.
func TestUsersWithLimitedPermissions(t *testing.T) {
	t.Parallel()
	g := startSecureNode(t, keepDefaultConfig)
	for name, test := range map[string]func(*testing.T, *secureNode){
		"write-only user cannot read":       testWriteOnlyUserCannotRead,
		"revocation affects open streams":   testRevokeDuringSession,
		"certificate expiry ends a session": testCertExpiryEndsSession,
		"tokens are bound to their bucket":  testCrossBucketTokens,
		"recreated bucket loses its grants": testRecreatedBucketLosesGrants,
		"conflict samples require read":     testConflictSamplesRequireRead,
	} {
		t.Run(name, func(t *testing.T) { test(t, g.forSubtest(t)) })
	}
}

func (g *secureNode) mustCreateBucket(name string) {
	g.t.Helper()
	_, err := pb.NewClusterClient(g.dialClientPort(g.tlsConfigFor(userIdentity("admin"), time.Hour))).
		CreateBucket(g.t.Context(), &pb.CreateBucketRequest{Bucket: &pb.Bucket{Name: name}})
	if err != nil {
		g.t.Fatal(err)
	}
}

// serializeResponse serializes everything a client can see in a response, including error details.
func serializeResponse(reply proto.Message, err error) string {
	raw, _ := proto.Marshal(reply) // reply was decoded from the wire, so it can be encoded
	details, _ := proto.Marshal(status.Convert(err).Proto())
	return string(raw) + string(details)
}

// testWriteOnlyUserCannotRead sends valid and invalid writes, and the calls that must be denied, as a
// user with only the write permission. No response or error may reveal a stored value or sort key.
func testWriteOnlyUserCannotRead(t *testing.T, g *secureNode) {
	const secret = "PLANTED"
	g.mustCreateBucket("letters")
	admin, app := g.kvClientFor("admin"), g.kvClientFor("writer")
	g.grant(&pb.Grant{To: "writer", Right: pb.Right_RIGHT_WRITE, Bucket: "letters"}, &pb.Grant{To: "reader", Right: pb.Right_RIGHT_READ, Bucket: "letters"})
	id := newRequestID(t)
	for i := range 3 {
		req := &pb.PutRequest{Bucket: "letters", Key: itemKey("box"), Value: []byte(fmt.Sprint(secret, i))}
		if i == 0 {
			req.RequestId = id
		}
		if _, err := admin.Put(t.Context(), req); err != nil {
			t.Fatal(err)
		}
	}
	hidden := &pb.ItemKey{PartitionKey: []byte("box"), SortKey: []byte(secret)}
	if _, err := admin.Put(t.Context(), &pb.PutRequest{Bucket: "letters", Key: hidden, Value: []byte("x")}); err != nil {
		t.Fatal(err)
	}
	got, err := g.kvClientFor("reader").Get(t.Context(), &pb.GetRequest{Bucket: "letters", Key: itemKey("box")})
	if err != nil || len(got.GetVersions()) != 3 || !strings.Contains(serializeResponse(got, nil), secret) {
		t.Fatalf("a reader sees %v, %v", got, err)
	}

	explain := &pb.WriteOptions{Explain: true}
	for name, change := range map[string]func(*pb.PutRequest){
		"blindly":                           func(*pb.PutRequest) {},
		"with the request id of another":    func(r *pb.PutRequest) { r.RequestId = id },
		"with a damaged context":            func(r *pb.PutRequest) { r.Context = []byte("nonsense") },
		"with an invalid consistency level": func(r *pb.PutRequest) { r.Options.W = &pb.Consistency{Kind: &pb.Consistency_Replicas{Replicas: 9}} },
		"with an oversized value":           func(r *pb.PutRequest) { r.Value = make([]byte, 17<<20) },
		"with the wildcard context":         func(r *pb.PutRequest) { r.Context = []byte("*") },
	} {
		r := &pb.PutRequest{Bucket: "letters", Key: itemKey("box"), Value: []byte("mine"), Options: proto.CloneOf(explain)}
		change(r)
		single, err := app.Put(t.Context(), r)
		if strings.Contains(serializeResponse(single, err), secret) {
			t.Errorf("a put %s is answered %v, %v", name, single, err)
		}
		batch, err := app.BatchPut(t.Context(), &pb.BatchPutRequest{Bucket: "letters", Options: r.GetOptions(), Items: []*pb.BatchPutItem{
			{Key: r.GetKey(), Value: r.GetValue(), Context: r.GetContext(), RequestId: r.GetRequestId()},
		}})
		if strings.Contains(serializeResponse(batch, err), secret) {
			t.Errorf("a batch %s is answered %v, %v", name, batch, err)
		}
	}

	for name, call := range map[string]func(context.Context) (proto.Message, error){
		"get": func(ctx context.Context) (proto.Message, error) {
			return app.Get(ctx, &pb.GetRequest{Bucket: "letters", Key: hidden, Options: &pb.ReadOptions{Explain: true}})
		},
		"batch get": func(ctx context.Context) (proto.Message, error) {
			return app.BatchGet(ctx, &pb.BatchGetRequest{Bucket: "letters", Keys: []*pb.ItemKey{hidden}})
		},
		"query": func(ctx context.Context) (proto.Message, error) {
			return app.Query(ctx, &pb.QueryRequest{Bucket: "letters", PartitionKey: []byte("box")})
		},
		"delete": func(ctx context.Context) (proto.Message, error) {
			return app.Delete(ctx, &pb.DeleteRequest{Bucket: "letters", Key: itemKey("box")})
		},
		"scan": func(ctx context.Context) (proto.Message, error) {
			stream, err := app.Scan(ctx, &pb.ScanRequest{Bucket: "letters", KeysOnly: true})
			if err != nil {
				return nil, err
			}
			return stream.Recv()
		},
		"request for a node's own copy": func(ctx context.Context) (proto.Message, error) {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			stream, err := app.Session(ctx)
			if err != nil {
				return nil, err
			}
			own := &pb.SessionRequest{Id: 1, Body: &pb.SessionRequest_Own{Own: &pb.OwnRequest{Bucket: "letters", Key: hidden}}}
			if err := stream.Send(&pb.SessionRequests{Requests: []*pb.SessionRequest{own}}); err != nil {
				return nil, err
			}
			reply, err := stream.Recv()
			if err == nil {
				err = status.FromProto(reply.GetReplies()[0].GetError()).Err()
			}
			return reply, err
		},
		"watch": func(ctx context.Context) (proto.Message, error) {
			stream, err := app.Watch(ctx, &pb.WatchRequest{Bucket: "letters"})
			if err != nil {
				return nil, err
			}
			return stream.Recv()
		},
	} {
		if reply, err := call(t.Context()); status.Code(err) != codes.PermissionDenied || strings.Contains(serializeResponse(nil, err), secret) {
			t.Errorf("a %s is answered %v, %v", name, reply, err)
		}
	}
}

func newRequestID(t *testing.T) []byte {
	t.Helper()
	id, err := causal.NewRequestID(time.Now().UnixMilli(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return id[:]
}

// userSession is a user's session stream, used to read a single item repeatedly.
type userSession struct {
	pb.KV_SessionClient
	lastID uint64
}

func (g *secureNode) openSession(kv pb.KVClient) *userSession {
	g.t.Helper()
	stream, err := kv.Session(g.t.Context())
	if err != nil {
		g.t.Fatal(err)
	}
	return &userSession{KV_SessionClient: stream}
}

// get returns the code of the reply, or the error with which the session has ended.
func (s *userSession) get(bucket string) (codes.Code, error) {
	s.lastID++
	err := s.Send(&pb.SessionRequests{Requests: []*pb.SessionRequest{
		{Id: s.lastID, Body: &pb.SessionRequest_Get{Get: &pb.GetRequest{Bucket: bucket, Key: itemKey("a")}}},
	}})
	if err != nil {
		return 0, err
	}
	replies, err := s.Recv()
	if err != nil {
		return 0, err
	}
	return codes.Code(replies.GetReplies()[0].GetError().GetCode()), nil
}

// testRevokeDuringSession checks that revoking a permission takes effect on an open session and on a scan
// in flight.
func testRevokeDuringSession(t *testing.T, g *secureNode) {
	g.mustCreateBucket("large")
	admin := g.kvClientFor("admin")
	for i := range 24 { // more unread data than the connection can buffer
		if _, err := admin.Put(t.Context(), &pb.PutRequest{Bucket: "large", Key: itemKey(fmt.Sprint(i)), Value: make([]byte, 1<<20)}); err != nil {
			t.Fatal(err)
		}
	}
	right := &pb.Grant{To: "passing", Right: pb.Right_RIGHT_READ, Bucket: "large"}
	g.grant(right)
	app := g.kvClientFor("passing")
	s := g.openSession(app)
	if code, err := s.get("large"); code != codes.OK || err != nil {
		t.Fatalf("a get in the session: %v, %v", code, err)
	}
	scan, err := app.Scan(t.Context(), &pb.ScanRequest{Bucket: "large"})
	if err == nil {
		_, err = scan.Recv()
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := g.accessControl.Manager().GrantOrRevoke([]*pb.Grant{right}, true); err != nil {
		t.Fatal(err)
	}
	if code, err := s.get("large"); code != codes.PermissionDenied || err != nil {
		t.Errorf("a get in the session afterwards: %v, %v", code, err)
	}
	for err == nil {
		_, err = scan.Recv()
	}
	if status.Code(err) != codes.PermissionDenied {
		t.Errorf("the scan ended with %v", err)
	}
}

// testCertExpiryEndsSession checks that the node ends a session when the client's certificate expires.
func testCertExpiryEndsSession(t *testing.T, g *secureNode) {
	g.grant(&pb.Grant{To: "brief", Right: pb.Right_RIGHT_READ, Bucket: "default"})
	app := pb.NewKVClient(g.dialClientPort(g.tlsConfigFor(userIdentity("brief"), 6*time.Second)))
	s := g.openSession(app)
	if code, err := s.get("default"); code != codes.OK || err != nil {
		t.Fatalf("a get in the session: %v, %v", code, err)
	}
	ended := make(chan error, 1)
	go func() {
		_, err := s.Recv()
		ended <- err
	}()
	select {
	case err := <-ended:
		if err == nil {
			t.Error("received a reply without a request")
		}
	case <-time.After(time.Minute):
		t.Fatal("the session is still open")
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := app.Get(ctx, &pb.GetRequest{Key: itemKey("a")}); err == nil {
		t.Error("the expired certificate was accepted on a new connection")
	}
}

// testCrossBucketTokens checks that the page tokens and causal contexts of one bucket are rejected
// by another bucket with the same keys.
func testCrossBucketTokens(t *testing.T, g *secureNode) {
	g.mustCreateBucket("theirs")
	g.mustCreateBucket("mine")
	admin := g.kvClientFor("admin")
	for _, bucket := range []string{"theirs", "mine"} {
		for _, sort := range []string{"1", "2", "3"} {
			key := &pb.ItemKey{PartitionKey: []byte("p"), SortKey: []byte(sort)}
			if _, err := admin.Put(t.Context(), &pb.PutRequest{Bucket: bucket, Key: key, Value: []byte(bucket)}); err != nil {
				t.Fatal(err)
			}
		}
	}
	g.grant(&pb.Grant{To: "owner", Right: pb.Right_RIGHT_READ, Bucket: "mine"}, &pb.Grant{To: "owner", Right: pb.Right_RIGHT_WRITE, Bucket: "mine"},
		&pb.Grant{To: "owner", Right: pb.Right_RIGHT_DELETE, Bucket: "mine"})
	app := g.kvClientFor("owner")
	for _, c := range []struct {
		from, to                      string
		wantPageCode, wantContextCode codes.Code
	}{
		{"mine", "mine", codes.OK, codes.OK},
		{"theirs", "mine", codes.InvalidArgument, codes.InvalidArgument},
		{"theirs", "theirs", codes.PermissionDenied, codes.PermissionDenied},
		{"mine", "theirs", codes.PermissionDenied, codes.PermissionDenied},
	} {
		query := &pb.QueryRequest{Bucket: c.from, PartitionKey: []byte("p"), Limit: 1}
		page, err := admin.Query(t.Context(), query)
		if err != nil || len(page.GetNextPageToken()) == 0 {
			t.Fatalf("%v, %v", page, err)
		}
		item := page.GetItems()[0]
		query.Bucket, query.PageToken = c.to, page.GetNextPageToken()
		next, err := app.Query(t.Context(), query)
		if status.Code(err) != c.wantPageCode {
			t.Errorf("a page token of %s in %s: %v, %v", c.from, c.to, next, err)
		}
		_, err = app.Put(t.Context(), &pb.PutRequest{Bucket: c.to, Key: item.GetKey(), Value: []byte("x"), Context: item.GetContext()})
		if status.Code(err) != c.wantContextCode {
			t.Errorf("a put with a context of %s in %s: %v", c.from, c.to, err)
		}
		_, err = app.Delete(t.Context(), &pb.DeleteRequest{Bucket: c.to, Key: item.GetKey(), Context: item.GetContext()})
		if status.Code(err) != c.wantContextCode {
			t.Errorf("a delete with a context of %s in %s: %v", c.from, c.to, err)
		}
	}
}

// testRecreatedBucketLosesGrants checks that a grant does not survive dropping a bucket and
// recreating it under the same name.
func testRecreatedBucketLosesGrants(t *testing.T, g *secureNode) {
	g.mustCreateBucket("leased")
	g.grant(&pb.Grant{To: "tenant", Right: pb.Right_RIGHT_READ, Bucket: "leased"})
	app := g.kvClientFor("tenant")
	get := &pb.GetRequest{Bucket: "leased", Key: itemKey("a")}
	if _, err := app.Get(t.Context(), get); err != nil {
		t.Fatal(err)
	}
	if _, err := pb.NewClusterClient(g.dialClientPort(g.tlsConfigFor(userIdentity("admin"), time.Hour))).
		DropBucket(t.Context(), &pb.DropBucketRequest{Name: "leased"}); err != nil {
		t.Fatal(err)
	}
	g.mustCreateBucket("leased")
	if _, err := app.Get(t.Context(), get); status.Code(err) != codes.PermissionDenied {
		t.Errorf("the old grant applies to the recreated bucket: %v", err)
	}
}
