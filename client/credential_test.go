package client

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/security/secret"
)

// issuer is a credential that issues the tokens "1", "2", ... on demand.
type issuer struct {
	credential
	client      *Client
	issuedCount int
	ttl         time.Duration
	err         error
}

func newIssuer(t *testing.T, ttl time.Duration) *issuer {
	i := &issuer{ttl: ttl, client: &Client{opts: options{timeout: time.Minute}}}
	i.client.ctx, i.client.stop = context.WithCancel(t.Context())
	i.fetchToken = func(ctx context.Context, _ *Client) (cachedToken, error) {
		time.Sleep(100 * time.Millisecond)
		i.issuedCount++
		now := time.Now()
		return cachedToken{
			token: secret.New(fmt.Sprint(i.issuedCount)), renewAt: now.Add(i.ttl * 3 / 4), expires: now.Add(i.ttl),
		}, i.err
	}
	return i
}

func (i *issuer) want(t *testing.T, what, want string) {
	t.Helper()
	if token, _, err := i.token(t.Context(), i.client); token.Reveal() != want || (err == nil) != (want != "") {
		t.Errorf("%s: token %q, %v; want %q", what, token.Reveal(), err, want)
	}
}

func TestTokensAreRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := newIssuer(t, 12*time.Hour)
		short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, _, err := i.token(short, i.client); err == nil {
			t.Error("got a token before the fetch finished")
		}
		i.want(t, "after a call that did not wait", "1")
		time.Sleep(9*time.Hour - time.Millisecond)
		i.want(t, "before renewal is due", "1")
		time.Sleep(time.Second)
		i.want(t, "during background renewal", "1")
		time.Sleep(time.Second)
		i.want(t, "renewed", "2")
		time.Sleep(24 * time.Hour)
		i.want(t, "after expiry", "3")
		if i.currentGeneration() != 3 || i.issuedCount != 3 {
			t.Errorf("%d tokens were made, the last is number %d", i.issuedCount, i.currentGeneration())
		}
		i.close()
		i.want(t, "closed", "")
		i.client.wg.Wait()
	})
}

// TestRejectedTokens checks that the calls that shared a rejected token fetch only one replacement,
// and that a freshly issued token is not replaced.
func TestRejectedTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := newIssuer(t, 12*time.Hour)
		i.want(t, "first", "1")
		if i.invalidateTokenForRetry(1) {
			t.Error("a token that was just made is replaced")
		}
		time.Sleep(minTokenAgeToReplace)
		for range 2 { // two calls share the token
			if !i.invalidateTokenForRetry(1) {
				t.Error("a rejected token was not invalidated")
			}
		}
		i.want(t, "after it was rejected", "2")
		if !i.invalidateTokenForRetry(1) {
			t.Error("a call with the old token is not tried again")
		}
		i.want(t, "after a late rejection of the old one", "2")

		time.Sleep(minTokenAgeToReplace)
		i.err = errors.New("wrong password")
		if i.currentGeneration() == 1 {
			t.Error("sessions do not learn of a rejection")
		}
		if !i.invalidateTokenForRetry(i.currentGeneration()) {
			t.Error("a rejected token was not invalidated")
		}
		for range 10 {
			i.want(t, "while fetches fail", "")
		}
		if i.invalidateTokenForRetry(i.currentGeneration()) || i.issuedCount != 3 {
			t.Errorf("%d tokens were fetched", i.issuedCount)
		}
		time.Sleep(renewRetryDelay)
		i.err = nil
		i.want(t, "after a while", "4")
		i.client.wg.Wait()
	})
}
