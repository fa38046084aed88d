package sim

import (
	"context"
	"time"

	"google.golang.org/grpc"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/history"
)

// addTokenSessions adds two clients that use session tokens to each non-linearizable bucket. They
// contend with the bucket's other sessions, mostly at R = W = 1. The second one also writes enough
// new items to reach its token's capacity.
func (p *Plan) addTokenSessions() {
	rng := p.rng("session tokens")
	for _, b := range p.Buckets {
		if b.Policy == history.Linear {
			continue
		}
		for _, fresh := range []int{0, 12} {
			p.Sessions = append(p.Sessions, Session{
				Bucket: b.Name, UseSessionToken: true, Strict: rng.IntN(4) == 0, UseClientLibrary: rng.IntN(4) == 0,
				R: pick(rng, 1, 1, 1, 2, b.N), W: pick(rng, 1, 1, 2),
				ThinkTime: (p.Duration - p.ClientPause) / time.Duration(150+15*fresh),
				Timeout:   pick(rng, 300*time.Millisecond, time.Second), MaxAttempts: 1 + rng.IntN(3),
				ActionWeights: [numActions]int{
					freshPut: fresh, blindPut: 2, update: 3, chainedPut: 1,
					readThenDelete: 1, deleteBlind: rng.IntN(2), read: 8, set: min(fresh, 1),
				},
			})
		}
	}
}

// pickNode returns the node of the session's next attempt.
func (s *session) pickNode() int {
	if s.Nodes != nil {
		return pick(s.rng, s.Nodes...)
	}
	return pick(s.rng, s.c.activeNodes()...)
}

// kv returns a client for the node of the session's next attempt.
func (s *session) kv() pb.KVClient {
	node := s.pickNode()
	s.lastNode = node
	if s.UseSessionToken {
		return s.c.kvWithToken(node, &s.token)
	}
	return s.c.kv(node)
}

// rereadItems reads each shared item that the session has accessed. The reads are sloppy, so that
// the session guarantees cannot rely on a strict quorum.
func (s *session) rereadItems(ctx context.Context) {
	defer func(strict bool) { s.Strict = strict }(s.Strict)
	s.Strict = false
	done := map[history.Key]bool{}
	for _, op := range s.log.Ops() {
		if op.Session == s.index && op.Kind == history.Read && !done[op.Key] && sleep(ctx, s.ThinkTime) == nil {
			done[op.Key] = true
			s.get(op.Key)
		}
	}
}

// sessionTokenKV sends Get, Put and Delete with a session token. Its other methods must not be called.
type sessionTokenKV struct {
	pb.KVClient
	guarantees pb.GuaranteesClient
	token      *string
}

func (c *cluster) kvWithToken(node int, token *string) sessionTokenKV {
	return sessionTokenKV{guarantees: pb.NewGuaranteesClient(c.members[node].conn), token: token}
}

func (k sessionTokenKV) call(ctx context.Context, req *pb.GuaranteedRequest) (*pb.GuaranteedResponse, error) {
	req.SessionToken = *k.token
	resp, err := k.guarantees.Call(ctx, req)
	if err == nil {
		*k.token = resp.GetSessionToken()
	}
	return resp, err
}

func (k sessionTokenKV) Get(ctx context.Context, r *pb.GetRequest, _ ...grpc.CallOption) (*pb.GetResponse, error) {
	resp, err := k.call(ctx, &pb.GuaranteedRequest{Request: &pb.GuaranteedRequest_Get{Get: r}})
	return resp.GetGet(), err
}

func (k sessionTokenKV) Put(ctx context.Context, r *pb.PutRequest, _ ...grpc.CallOption) (*pb.PutResponse, error) {
	resp, err := k.call(ctx, &pb.GuaranteedRequest{Request: &pb.GuaranteedRequest_Put{Put: r}})
	return resp.GetPut(), err
}

func (k sessionTokenKV) Delete(
	ctx context.Context, r *pb.DeleteRequest, _ ...grpc.CallOption,
) (*pb.DeleteResponse, error) {
	resp, err := k.call(ctx, &pb.GuaranteedRequest{Request: &pb.GuaranteedRequest_Delete{Delete: r}})
	return resp.GetDelete(), err
}
