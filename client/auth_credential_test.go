package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/security/secret"
)

// fakeTokenIssuer is a credential that issues the tokens "1", "2", ... on demand.
type fakeTokenIssuer struct {
	credential
	client      *Client
	issuedCount int
	ttl         time.Duration
	err         error
}

func newFakeTokenIssuer(t *testing.T, ttl time.Duration) *fakeTokenIssuer {
	i := &fakeTokenIssuer{ttl: ttl, client: &Client{opts: options{timeout: time.Minute}}}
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

func (i *fakeTokenIssuer) checkToken(t *testing.T, what, want string) {
	t.Helper()
	if token, _, err := i.token(t.Context(), i.client); token.Reveal() != want || (err == nil) != (want != "") {
		t.Errorf("%s: token %q, %v; want %q", what, token.Reveal(), err, want)
	}
}

func TestTokensAreRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := newFakeTokenIssuer(t, 12*time.Hour)
		short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if _, _, err := i.token(short, i.client); err == nil {
			t.Error("got a token before the fetch finished")
		}
		i.checkToken(t, "after a call that did not wait", "1")
		time.Sleep(9*time.Hour - time.Millisecond)
		i.checkToken(t, "before renewal is due", "1")
		time.Sleep(time.Second)
		i.checkToken(t, "during background renewal", "1")
		time.Sleep(time.Second)
		i.checkToken(t, "renewed", "2")
		time.Sleep(24 * time.Hour)
		i.checkToken(t, "after expiry", "3")
		if i.currentGeneration() != 3 || i.issuedCount != 3 {
			t.Errorf("%d tokens were made, the last is number %d", i.issuedCount, i.currentGeneration())
		}
		i.close()
		i.checkToken(t, "closed", "")
		i.client.wg.Wait()
	})
}

// TestRejectedTokenIsReplacedOnce checks that the calls that shared a rejected token fetch only one
// replacement, and that the replacement is not replaced at once.
func TestRejectedTokenIsReplacedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		i := newFakeTokenIssuer(t, 12*time.Hour)
		i.checkToken(t, "first", "1")
		for range 2 { // two calls share the token
			if !i.invalidateTokenForRetry(1) {
				t.Error("a rejected token was not invalidated")
			}
		}
		i.checkToken(t, "after it was rejected", "2")
		if !i.invalidateTokenForRetry(1) {
			t.Error("a call with the old token is not tried again")
		}
		i.checkToken(t, "after a late rejection of the old one", "2")
		if i.invalidateTokenForRetry(i.currentGeneration()) {
			t.Error("a replacement that was just made is replaced")
		}

		time.Sleep(renewRetryDelay)
		i.err = errors.New("wrong password")
		if i.currentGeneration() == 1 {
			t.Error("sessions do not learn of a rejection")
		}
		if !i.invalidateTokenForRetry(i.currentGeneration()) {
			t.Error("a rejected token was not invalidated")
		}
		for range 10 {
			i.checkToken(t, "while fetches fail", "")
		}
		if i.invalidateTokenForRetry(i.currentGeneration()) || i.issuedCount != 3 {
			t.Errorf("%d tokens were fetched", i.issuedCount)
		}
		time.Sleep(renewRetryDelay)
		i.err = nil
		i.checkToken(t, "after a while", "4")
		i.client.wg.Wait()
	})
}

// A poll has read a token file that was empty or outdated, and ends only after a node has rejected the old token.
func TestSlowPollDoesNotHideReplacement(t *testing.T) {
	for _, polled := range []string{"", "old"} {
		synctest.Test(t, func(t *testing.T) {
			file, i := "old", newFakeTokenIssuer(t, 0)
			var mu sync.Mutex
			i.fetchToken = tokenCredential(func(context.Context) (string, error) {
				mu.Lock()
				text := file
				mu.Unlock()
				time.Sleep(100 * time.Millisecond)
				if text == "" {
					return "", errors.New("the file is empty")
				}
				return text, nil
			}, tokenFileRefreshInterval).fetchToken
			i.isReplaced = func(token secret.Text) bool { return token.Reveal() != file }
			write := func(text string) {
				mu.Lock()
				defer mu.Unlock()
				file = text
			}
			i.checkToken(t, "first", "old")
			time.Sleep(tokenFileRefreshInterval)
			write(polled)
			i.checkToken(t, "during the poll", "old")
			synctest.Wait()
			write("new")
			if !i.invalidateTokenForRetry(i.currentGeneration()) {
				t.Error("a rejected token was not invalidated")
			}
			i.checkToken(t, fmt.Sprintf("after a poll has read %q", polled), "new")
			i.client.wg.Wait()
		})
	}
}
