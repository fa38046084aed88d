package client_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/sessiontoken"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

func TestSessionTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, ctx, key := memcluster.Start(t, 1), t.Context(), client.NewKey("k", "")
		expect := func(what string, err, want error) {
			t.Helper()
			if !errors.Is(err, want) || want != client.ErrOutcomeUnknown && errors.Is(err, client.ErrOutcomeUnknown) {
				t.Fatalf("%s: got error %v, want %v", what, err, want)
			}
		}
		c, err := client.Open(ctx, cluster.Addrs(), client.DialWith(cluster.Dial))
		expect("open", err, nil)
		defer func() { _ = c.Close() }()
		buckets, err := c.ListBuckets(ctx)
		expect("list buckets", err, nil)
		emptyCopy := func(name string) sessiontoken.ObservedState {
			return sessiontoken.ObservedState{Item: causal.ItemKey{Bucket: buckets[0].ID, Partition: []byte(name)}}
		}
		putWith := func(token string) error {
			s, err := c.ResumeSession(token)
			if err == nil {
				_, err = c.Put(ctx, "default", key, nil, client.InSession(s))
			}
			return err
		}

		s := c.NewSession()
		var wg sync.WaitGroup
		for i := range 8 {
			wg.Go(func() {
				key := client.NewKey(fmt.Sprint(i), "")
				if _, err := c.Set(ctx, "default", key, nil, client.InSession(s)); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		token, err := sessiontoken.Parse(s.Token())
		for i := range 8 {
			if err != nil || token.IsSatisfiedBy(emptyCopy(fmt.Sprint(i))) {
				t.Errorf("the token lacks parallel write %d: %v", i, err)
			}
		}

		_, _, err = c.CreateBucket(ctx, client.Bucket{Name: "linear", Conflict: client.ConflictLinearizable})
		expect("create bucket", err, nil)
		_, err = c.Update(ctx, "linear", key, func(*client.Result) ([]byte, error) { return nil, nil },
			client.InSession(s))
		expect("linearizable update", err, nil)

		expect("joined tokens", putWith(s.Token()+s.Token()), nil)
		expect("corrupt token", putWith(s.Token()[1:]), client.ErrInvalidSession)
		var foreign sessiontoken.Token
		expect("bind", foreign.BindToCluster([16]byte{1}), nil)
		expect("token of another cluster", putWith(foreign.String()), client.ErrInvalidSession)
		token.RecordWrite(emptyCopy("k"), causal.Version{Dot: causal.Dot{Actor: 1, HLC: token.MaxObservedHLC()}})
		expect("token with a lost write", putWith(token.String()), client.ErrSessionBehind)

		cluster.InterceptReplies(func(_ context.Context, _ string, reply any) error {
			if r, ok := reply.(*pb.GuaranteedResponse); ok {
				r.SessionToken = ""
			}
			return nil
		})
		expect("reply without a token", putWith(""), client.ErrOutcomeUnknown)
	})
}
