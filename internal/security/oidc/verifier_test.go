package oidc

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/test/issuer"
)

// memoryStore is a node's records, without the node.
type memoryStore struct {
	records sync.Map
	failure error
}

func (s *memoryStore) Meta(name string) ([]byte, error) {
	value, _ := s.records.LoadOrStore(name, []byte(nil))
	return value.([]byte), nil
}

func (s *memoryStore) SetMeta(name string, value []byte) error {
	if s.failure == nil {
		s.records.Store(name, value)
	}
	return s.failure
}

type fixture struct {
	*testing.T
	*issuer.Issuer
	key      issuer.Key // published from the start
	opts     Options
	verifier *Verifier
	stop     func()
}

// inFakeTime runs a test with an issuer. The test starts the Verifier.
func inFakeTime(t *testing.T, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{T: t, Issuer: &issuer.Issuer{URL: "https://issuer.test", Audience: "starling://shop"}, key: issuer.NewKey(), stop: func() {}}
		f.Publish(f.key)
		f.opts = Options{
			Issuers: map[string]string{f.URL: ""}, Audience: f.Audience, Store: new(memoryStore), Transport: f.Issuer,
			Now: time.Now, Log: slog.New(slog.DiscardHandler),
		}
		defer func() { f.stop() }()
		test(f)
	})
}

// start replaces the Verifier, as a restart of the node does.
func (f *fixture) start() {
	f.stop()
	v, err := New(f.opts)
	if err != nil {
		f.Fatal(err)
	}
	ctx, cancel := context.WithCancel(f.Context())
	var running sync.WaitGroup
	running.Go(func() { v.Run(ctx) })
	f.verifier, f.stop = v, func() { cancel(); running.Wait() }
	synctest.Wait()
}

func (f *fixture) sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (f *fixture) writeKeys(path, text string) {
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) tokenOf(key issuer.Key) string { return f.Token(key, 48*time.Hour, nil) }

func (f *fixture) want(when, token string, want error) {
	f.Helper()
	if id, err := f.verifier.Verify(f.Context(), token); !errors.Is(err, want) || err == nil && id.User != issuer.User {
		f.Errorf("%s: got the user %q and the error %v, want the error %v", when, id.User, err, want)
	}
}

func (f *fixture) wantProblem(want string) {
	f.Helper()
	if got := strings.Join(f.verifier.Problems(), "\n"); !strings.Contains(got, want) || want == "" && got != "" {
		f.Errorf("the problems are %q, want %q", got, want)
	}
}

type transportFunc func(*http.Request) (*http.Response, error)

func (t transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return t(r) }

func TestRefusals(t *testing.T) {
	inFakeTime(t, func(f *fixture) {
		f.start()
		for _, r := range f.Refusals(f.key) {
			_, err := f.verifier.Verify(f.Context(), r.Token)
			if err == nil || !strings.Contains(err.Error(), r.Reason) || errors.Is(err, ErrForeign) != r.IsForeign {
				f.Errorf("got %v, want %q", err, r.Reason)
			}
		}
		f.want("an opaque token", "abc", ErrNotJWT)
		f.want("an issuer whose clock is slightly ahead", f.Token(f.key, time.Hour, issuer.Claims{"nbf": time.Now().Unix() + 2}), nil)
		cached := f.Token(f.key, time.Minute, issuer.Claims{"aud": f.Audience})
		f.want("before the expiry", cached, nil)
		f.sleep(time.Minute)
		f.want("at the expiry", cached, ErrExpired)
	})
}

// Both issuers have the subject of the fixture's token.
func TestIssuersHaveSeparateUsers(t *testing.T) {
	path := filepath.Join(t.TempDir(), "jwks.json")
	for _, keysFile := range []string{"", path} {
		inFakeTime(t, func(f *fixture) {
			other, otherKey := &issuer.Issuer{URL: "https://other.test", Audience: f.Audience}, issuer.NewKey()
			other.Publish(otherKey)
			f.opts.Issuers[other.URL], f.opts.KeysFile = "eu", keysFile
			f.opts.Transport = transportFunc(func(r *http.Request) (*http.Response, error) {
				if r.URL.Host == "other.test" {
					return other.RoundTrip(r)
				}
				return f.RoundTrip(r)
			})
			f.writeKeys(path, "["+string(f.KeySet())+","+string(other.KeySet())+"]")
			f.start()
			f.wantProblem("")
			f.want("the issuer without a label", f.tokenOf(f.key), nil)
			if id, err := f.verifier.Verify(f.Context(), other.Token(otherKey, time.Hour, nil)); id.User != "k8s-eu.shop.carts" {
				f.Errorf("the issuer with a label: got the user %q and the error %v", id.User, err)
			}
			f.want("the other issuer's key", f.tokenOf(otherKey), errUnknownKey)
		})
	}
}

func TestKeySetInAFileServesOneIssuer(t *testing.T) {
	path := filepath.Join(t.TempDir(), "jwks.json")
	inFakeTime(t, func(f *fixture) {
		const other = "https://other.test"
		named, token := string(f.KeySet()), f.Token(f.key, time.Hour, issuer.Claims{"iss": other})
		for _, test := range []struct {
			issuers       map[string]string
			file, problem string
			want          error
		}{
			{map[string]string{f.URL: "a", other: ""}, named, "issuer https://other.test: there is no public key", ErrNoKeys},
			{map[string]string{f.URL: "a", other: ""}, strings.Replace(named, "issuer", "comment", 1), "must be an array", ErrNoKeys},
			{map[string]string{other: ""}, named, "is not in --oidc-issuers", ErrNoKeys},
			{map[string]string{f.URL: ""}, "[" + named + "," + named + "]", "has two key sets", ErrForeign},
			{nil, "[" + named + "," + strings.Replace(named, f.URL, other, 1) + "]", "--oidc-issuers is empty", ErrForeign},
		} {
			f.opts.Issuers, f.opts.KeysFile = test.issuers, path
			f.writeKeys(path, test.file)
			f.start()
			f.wantProblem(test.problem)
			f.want(test.problem, token, test.want)
		}
	})
}

func TestUnusedMembersOfAKeyAreIgnored(t *testing.T) {
	path, rsaKey := filepath.Join(t.TempDir(), "jwks.json"), issuer.NewRSAKey(2048)
	inFakeTime(t, func(f *fixture) {
		f.opts.KeysFile = path
		f.Publish(f.key, rsaKey)
		for _, member := range []string{`"x5c":["AAAA"]`, `"x5c":"?"`, `"x5t":"AAAA"`, `"x5t#S256":"?"`, `"x5u":"%"`, `"k":7`, `"d":null`} {
			f.writeKeys(path, strings.ReplaceAll(string(f.KeySet()), `"kty"`, member+`,"kty"`))
			f.start()
			f.wantProblem("")
			f.want(member, f.tokenOf(f.key), nil)
			f.want(member, f.tokenOf(rsaKey), nil)
		}
	})
}

func TestSkippedKeyIsReported(t *testing.T) {
	path := filepath.Join(t.TempDir(), "jwks.json")
	for _, test := range []struct {
		key              issuer.Key
		old, new, reason string
		isDefective      bool
	}{
		{issuer.NewRSAKey(1024), "", "", "it has 1024 bits", true},
		{issuer.NewKey(), `"x":"`, `"x":"AAAA`, "it is malformed", true},
		{issuer.NewKey(), `"x":`, `"d":"AAAA","x":`, "it includes its private part", true},
		{issuer.NewKey(), `"x":`, `"use":"enc","x":`, `its use is "enc"`, false},
		{issuer.NewKey(), "ES256", "ECDH-ES", "it is not for RS256 or ES256", false},
	} {
		inFakeTime(t, func(f *fixture) {
			var log strings.Builder
			f.opts.KeysFile, f.opts.Log = path, slog.New(slog.NewTextHandler(&log, nil))
			f.Publish(test.key, f.key)
			f.writeKeys(path, strings.Replace(string(f.KeySet()), test.old, test.new, 1))
			f.start()
			f.want("the other key", f.tokenOf(f.key), nil)
			want := strconv.Quote(test.key.ID) + " was skipped, because " + test.reason
			if _, err := f.verifier.Verify(f.Context(), f.tokenOf(test.key)); err == nil || !strings.Contains(err.Error(), want) {
				f.Errorf("got %v, want %s", err, want)
			}
			if !strings.Contains(log.String(), test.key.ID) {
				f.Errorf("the log lacks the key: %s", &log)
			}
			if !test.isDefective {
				want = ""
			}
			f.wantProblem(want)
		})
	}
}

func TestRotationAndWithdrawal(t *testing.T) {
	inFakeTime(t, func(f *fixture) {
		f.start()
		first, second, third := f.tokenOf(f.key), issuer.NewKey(), issuer.NewKey()
		f.sleep(10 * time.Minute)
		f.Publish(f.key, second)
		f.want("the first use of a new key", f.tokenOf(second), nil)
		f.Publish(f.key, second, third)
		f.want("a new key just after a fetch", f.tokenOf(third), errUnknownKey)
		f.sleep(30 * time.Second)
		if f.Fetches.Load() != 3 {
			f.Errorf("30 seconds after an unknown key, there were %d fetches, want 3", f.Fetches.Load())
		}
		f.want("30 seconds later", f.tokenOf(third), nil)

		f.want("before the withdrawal", first, nil)
		f.Publish(third)
		f.sleep(time.Hour)
		f.want("a cached token, an hour after the withdrawal", first, errUnknownKey)
		f.want("the remaining key", f.tokenOf(third), nil)
		f.wantProblem("")

		// Withdrawing every key is valid, and takes effect although the node cannot store anything.
		f.opts.Store.(*memoryStore).failure = errors.New("disk full")
		f.Publish()
		f.sleep(time.Hour)
		f.want("after the withdrawal of all keys", f.tokenOf(third), errUnknownKey)
		f.wantProblem("there is no public key")
	})
}

func TestKeysOutlastOutageAndRestart(t *testing.T) {
	inFakeTime(t, func(f *fixture) {
		f.start()
		f.Down.Store(true)
		f.sleep(3 * time.Hour)
		f.want("during the outage", f.tokenOf(f.key), nil)
		f.start()
		f.want("after a restart", f.tokenOf(f.key), nil)
		f.wantProblem("issuer https://issuer.test: ")

		next := issuer.NewKey()
		f.Publish(next)
		f.Down.Store(false)
		f.sleep(30 * time.Second)
		f.wantProblem("")
		f.Down.Store(true)
		f.start()
		f.want("a withdrawn key after a restart", f.tokenOf(f.key), errUnknownKey)
		f.want("its successor", f.tokenOf(next), nil)

		f.opts.Issuers = map[string]string{"https://other.test": ""}
		f.start()
		f.want("the stored key of an issuer that is no longer listed", f.tokenOf(next), ErrForeign)
	})
}

func TestOneIssuersKeysDoNotVerifyAnothersTokens(t *testing.T) {
	inFakeTime(t, func(f *fixture) {
		f.opts.Issuers["https://other.test"] = "other"
		f.start()
		f.want("the reachable issuer", f.tokenOf(f.key), nil)
		f.want("the other issuer", f.Token(f.key, time.Hour, issuer.Claims{"iss": "https://other.test"}), ErrNoKeys)
		other := &issuer.Issuer{URL: "https://other.test"}
		other.Publish(issuer.NewKey())
		f.opts.Transport = other
		f.start()
		f.want("the other issuer with keys", f.Token(f.key, time.Hour, issuer.Claims{"iss": other.URL}), errUnknownKey)
	})
}

func TestUnknownKeysCauseOneFetchAndDelayNoValidToken(t *testing.T) {
	inFakeTime(t, func(f *fixture) {
		f.opts.Transport = transportFunc(func(r *http.Request) (*http.Response, error) {
			time.Sleep(4 * time.Second)
			return f.RoundTrip(r)
		})
		f.start()
		f.sleep(time.Minute)
		before, start, unknown := f.Fetches.Load(), time.Now(), issuer.NewKey()
		var flood sync.WaitGroup
		for i := range 1000 {
			unknown.ID = strconv.Itoa(i)
			token := f.tokenOf(unknown)
			flood.Go(func() {
				sent := time.Now()
				if f.want("an unknown key", token, errUnknownKey); time.Since(sent) > maxRefreshWait {
					f.Errorf("a refusal took %v", time.Since(sent))
				}
			})
			if f.sleep(29 * time.Millisecond); i%100 == 0 {
				f.want("a valid token", f.tokenOf(f.key), nil)
			}
		}
		flood.Wait()
		if fetches, took := f.Fetches.Load()-before, time.Since(start); fetches != 1 || took != 29*time.Second {
			f.Errorf("there were %d fetches, and the valid tokens waited for %v", fetches, took-29*time.Second)
		}
	})
}

func TestBadAnswersKeepTheKeys(t *testing.T) {
	const discovery = `{"issuer":"https://issuer.test","jwks_uri":`
	for want, bodies := range map[string][2]string{
		"not a JSON object":            {"<html>"},
		"exactly that spelling":        {`{"issuer":"https://issuer.test/","jwks_uri":"https://issuer.test/keys"}`},
		`"http://a" is not an HTTPS`:   {discovery + `"http://a"}`},
		`"http://b" is not an HTTPS`:   {discovery + `"https://issuer.test/keys"}`, "http://b"},
		"more than 3 redirects":        {discovery + `"https://issuer.test/keys"}`, "https://issuer.test/keys"},
		"not a key set":                {discovery + `"https://issuer.test/keys"}`, "{}"},
		"the document exceeds 1048576": {discovery + `"https://issuer.test/keys"}`, strings.Repeat(" ", 2<<20)},
	} {
		inFakeTime(t, func(f *fixture) {
			f.start()
			f.opts.Transport = transportFunc(func(r *http.Request) (*http.Response, error) {
				body, response := bodies[0], &http.Response{StatusCode: http.StatusOK}
				if r.URL.Path == "/keys" {
					body = bodies[1]
				}
				if strings.HasPrefix(body, "http") {
					response.StatusCode, response.Header = http.StatusFound, http.Header{"Location": {body}}
				}
				response.Body = io.NopCloser(strings.NewReader(body))
				return response, nil
			})
			f.start()
			f.wantProblem(want)
			f.want(want, f.tokenOf(f.key), nil)
		})
	}
}

func TestKeysFile(t *testing.T) {
	path, strong, weak := filepath.Join(t.TempDir(), "jwks.json"), issuer.NewRSAKey(2048), issuer.NewRSAKey(1024)
	inFakeTime(t, func(f *fixture) {
		write := func(text string) {
			f.writeKeys(path, text)
			f.sleep(fileInterval)
		}
		f.opts.Issuers, f.opts.KeysFile = nil, path
		f.start()
		f.wantProblem("no such file")
		first := f.tokenOf(f.key)
		f.want("without the file", first, ErrForeign)
		write("\ufeff" + strings.Replace(string(f.KeySet()), "[", "\r\n"+`[{"kty":"oct","k":"AAAA"},{"kty":"new"},`, 1))
		f.want("with the file", first, nil)
		f.wantProblem("")
		write(`{"keys":[`)
		f.want("with half a file", first, nil)
		f.wantProblem("not a key set")

		f.Publish(strong, weak)
		write(string(f.KeySet()))
		f.want("a withdrawn key", first, errUnknownKey)
		f.want("a new key", f.tokenOf(strong), nil)
		f.want("a short key", f.tokenOf(weak), errUnknownKey)
		write(strings.ReplaceAll(string(f.KeySet()), `"sig"`, `"enc"`))
		f.want("a key for encryption", f.tokenOf(strong), errUnknownKey)
		f.Publish(slices.Repeat([]issuer.Key{f.key}, maxKeys+1)...)
		write(string(f.KeySet()))
		f.wantProblem("has 101 keys")
		f.Publish(strong)

		write(strings.Replace(string(f.KeySet()), "issuer", "comment", 1))
		f.wantProblem("--oidc-issuers is empty")
		f.opts.Issuers = map[string]string{f.URL: ""}
		f.start()
		f.want("a listed issuer", f.tokenOf(strong), nil)
		if f.Fetches.Load() != 0 {
			f.Error("the node contacted the issuer")
		}
	})
}

func TestCacheIsBounded(t *testing.T) {
	var cache trust
	for i := range 3 * maxCachedTokens {
		if cache.remember([32]byte{byte(i), byte(i >> 8)}, Identity{}); len(cache.verified) > maxCachedTokens {
			t.Fatalf("the cache has %d tokens", len(cache.verified))
		}
	}
}

// FuzzVerify passes its input as a token, as the claims of a signed token, and as a key set.
func FuzzVerify(f *testing.F) {
	i, key := &issuer.Issuer{URL: "https://issuer.test", Audience: "a"}, issuer.NewKey()
	i.Publish(key)
	set, err := parseKeySet(i.KeySet())
	if err != nil {
		f.Fatal(err)
	}
	for _, r := range i.Refusals(key) {
		f.Add(r.Token)
	}
	f.Add(`{"sub":"system:serviceaccount:a:b","exp":1e18,"nbf":-1}`)
	f.Add(string(i.KeySet()))
	now := time.Now()
	f.Fuzz(func(t *testing.T, text string) {
		v := &Verifier{opts: Options{Audience: i.Audience, Now: func() time.Time { return now }}}
		v.trust.Store(&trust{keysByIssuer: map[string]keySet{i.URL: set}})
		// The seeds are invalid, and the fuzzer cannot sign.
		if id, err := v.Verify(t.Context(), text); err == nil {
			t.Errorf("accepted a token for %s", id.User)
		} else if len(text) > 400 && strings.Contains(err.Error(), text) {
			t.Error("the error quotes the token")
		}
		if id, err := readIdentity([]byte(text), ""); err == nil && !strings.HasPrefix(id.User, "k8s.") && !strings.HasPrefix(id.User, "oidc.") {
			t.Errorf("the claims give the user %q", id.User)
		}
		_, _ = parseKeySet([]byte(text)) // must not panic
	})
}
