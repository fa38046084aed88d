package auth

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	mathrand "math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/security/secret"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const validPassword = "correct horse battery"

// TestLogin sets a user's password, and logs in with correct and incorrect passwords.
func TestLogin(t *testing.T) {
	var clock causal.HLC
	m, now := newManagerWithKey(t, 1, &clock), noon
	l := NewAuthenticator(m, 8, func() time.Time { return now }, rand.Reader)
	l.failureDelay = 0
	set := func(user, password string) error { return l.SetPassword(t.Context(), user, secret.New(password)) }
	login := func(user, password string) (string, error) {
		token, err := l.Login(t.Context(), user, "192.0.2.1:4000", secret.New(password))
		return token.Text.Reveal(), err
	}
	for _, bad := range []string{"short", strings.Repeat("a", maxPasswordLen+1)} {
		if err := set("ann", bad); !errors.Is(err, ErrPasswordLength) {
			t.Errorf("a password of %d bytes: %v", len(bad), err)
		}
	}
	if err := set("@reader", validPassword); !errors.Is(err, ErrInvalidUserName) {
		t.Errorf("a role has a password: %v", err)
	}
	if err := set("ann", validPassword); err != nil {
		t.Fatal(err)
	}
	token, err := login("ann", validPassword)
	if err != nil {
		t.Fatal(err)
	}
	m.wantTokenUser(t, "after the login", token, now.Add(LoginTTL-time.Second), "ann")
	m.wantTokenUser(t, "half a day later", token, now.Add(LoginTTL), "")
	for _, c := range [][2]string{{"ann", "correct horse batterz"}, {"ann", ""}, {"bob", validPassword}, {"bob", ""}, {"", validPassword}, {"ann", strings.Repeat(validPassword, 100)}} {
		if _, err := login(c[0], c[1]); !errors.Is(err, ErrInvalidCredentials) {
			t.Errorf("%q logs in with %q: %v", c[0], c[1], err)
		}
	}
	if err := set("ann", validPassword+" staple"); err != nil {
		t.Fatal(err)
	}
	m.wantTokenUser(t, "with the old password", token, now, "")
	if _, err := login("ann", validPassword); !errors.Is(err, ErrInvalidCredentials) {
		t.Errorf("the old password: %v", err)
	}
	if _, err := login("ann", validPassword+" staple"); err != nil {
		t.Errorf("the new password: %v", err)
	}
	m.mustGrantOrRevoke(t, true, &pb.Grant{To: "ann"})
	if _, err := login("ann", validPassword+" staple"); !errors.Is(err, ErrInvalidCredentials) {
		t.Errorf("after all was revoked: %v", err)
	}
}

// TestLoginBackoff checks that the backoff starts at the fifth failure, doubles with each further one,
// and is cleared by the correct password.
func TestLoginBackoff(t *testing.T) {
	var clock causal.HLC
	m, now := newManagerWithKey(t, 1, &clock), noon
	l := NewAuthenticator(m, 1, func() time.Time { return now }, rand.Reader)
	l.failureDelay = 0
	if err := l.SetPassword(t.Context(), "ann", secret.New(validPassword)); err != nil {
		t.Fatal(err)
	}
	try := func(addr, password string) error {
		_, err := l.Login(t.Context(), "ann", addr, secret.New(password))
		return err
	}
	const addr = "[2001:db8::1]:4000"
	tries := 0
	wrong := func() string {
		tries++
		return fmt.Sprint("wrong ", tries)
	}
	for range attemptsBeforeBackoff {
		if err := try(addr, wrong()); !errors.Is(err, ErrInvalidCredentials) {
			t.Fatal(err)
		}
	}
	for range 100 { // a misconfigured client repeats the same wrong password
		if err := try(addr, fmt.Sprint("wrong ", tries)); !errors.Is(err, ErrInvalidCredentials) {
			t.Fatal(err)
		}
	}
	for _, want := range []time.Duration{1, 2, 4, 8, 16, 32, 60, 60} {
		want *= time.Second
		now = now.Add(want - time.Millisecond)
		pause, is := errors.AsType[*BackoffError](try("[2001:db8::2]:5000", validPassword)) // same IPv6 network
		if !is || pause.Remaining != time.Millisecond {
			t.Errorf("a moment before %v are over: %v", want, pause)
		}
		if err := try("192.0.2.1:4000", validPassword); err != nil {
			t.Errorf("from elsewhere: %v", err)
		}
		now = now.Add(time.Millisecond)
		if err := try(addr, wrong()); !errors.Is(err, ErrInvalidCredentials) {
			t.Fatalf("after %v: %v", want, err)
		}
	}
	now = now.Add(maxBackoff)
	if err := try(addr, validPassword); err != nil {
		t.Fatal(err)
	}
	if err := try(addr, "wrong"); !errors.Is(err, ErrInvalidCredentials) {
		t.Errorf("after the right password: %v", err)
	}
	for i := range 3 * maxTrackedSources {
		l.failureBackoff.record(newLoginSource(fmt.Sprint(i), addr), passwordDigest{}, false, now.Add(time.Duration(i)))
	}
	if n := len(l.failureBackoff.failures); n != maxTrackedSources {
		t.Errorf("%d login sources are tracked", n)
	}
	if l.failureBackoff.failures[newLoginSource(fmt.Sprint(3*maxTrackedSources-1), addr)].count != 1 {
		t.Error("the newest login source was evicted")
	}
}

// TestConcurrentLoginLimit checks that logins beyond the waiter limit are rejected immediately and
// that all others are served.
func TestConcurrentLoginLimit(t *testing.T) {
	var clock causal.HLC
	l := NewAuthenticator(newManagerWithKey(t, 1, &clock), 1, func() time.Time { return noon }, rand.Reader)
	l.hashSem <- struct{}{} // simulate a password hash that never finishes
	l.hashAdmission.tryAdmit("", maxHashWaiters)
	waiting := func() int {
		l.hashAdmission.mu.Lock()
		defer l.hashAdmission.mu.Unlock()
		return l.hashAdmission.total
	}
	ctx, cancel := context.WithCancel(t.Context())
	errs := make(chan error, maxHashWaiters)
	var running sync.WaitGroup
	for i := range maxHashWaiters {
		running.Go(func() {
			_, err := l.Login(ctx, fmt.Sprint("user", i), fmt.Sprintf("192.0.2.%d:4000", i/(maxHashWaiters/16)), secret.New(validPassword))
			errs <- err
		})
	}
	for waiting() <= maxHashWaiters {
		time.Sleep(time.Millisecond)
	}
	if _, err := l.Login(ctx, "ann", "192.0.2.1:4000", secret.New(validPassword)); !errors.Is(err, ErrTooManyLogins) {
		t.Errorf("one too many: %v", err)
	}
	cancel()
	running.Wait()
	for range maxHashWaiters {
		if err := <-errs; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	}
	if n := waiting(); n != 1 || len(l.hashAdmission.callersByAddr) != 1 {
		t.Errorf("%d are still counted", n)
	}
}

// TestPerAddressLoginLimit checks that one address can occupy only a fraction of the waiter slots.
func TestPerAddressLoginLimit(t *testing.T) {
	var c admissionCounter
	n := 0
	for c.tryAdmit("192.0.2.1", maxHashWaiters) {
		n++
	}
	if n != maxHashWaiters/16 || !c.tryAdmit("192.0.2.2", maxHashWaiters) {
		t.Errorf("one address has %d of %d slots", n, maxHashWaiters)
	}
}

// TestPasswordsMerge randomly changes and merges a password on several nodes. A password must be
// active only if the node that set it had observed all other known changes.
func TestPasswordsMerge(t *testing.T) {
	type change struct {
		hash string
		seen map[int]change // all changes that the writer had observed
	}
	for seed := range uint64(100) {
		rng := mathrand.New(mathrand.NewPCG(seed, 1))
		var clock causal.HLC
		const nodes = 3
		managers, known := make([]*Manager, nodes), make([]map[int]change, nodes)
		for i := range managers {
			managers[i], known[i] = newManager(t, byte(i+1), &clock, nil), map[int]change{}
		}
		for step := range 40 {
			i := rng.IntN(nodes)
			if rng.IntN(2) == 0 {
				hash := []string{"", fmt.Sprint("hash", step)}[rng.IntN(2)]
				if err := managers[i].SetPassword("ann", hash); err != nil {
					t.Fatal(err)
				}
				known[i][step] = change{hash, maps.Clone(known[i])}
			} else {
				j := rng.IntN(nodes)
				if err := managers[i].Merge(managers[j].EncodedDocument()); err != nil {
					t.Fatal(err)
				}
				maps.Copy(known[i], known[j])
			}
			want, conflicting := "", len(known[i]) > 0
			for _, c := range known[i] {
				if len(c.seen) == len(known[i])-1 {
					want, conflicting = c.hash, false
				}
			}
			got := managers[i].current.Load().doc.passwords["ann"]
			if got.hasConflict() != conflicting || !conflicting && got.hash.Reveal() != want {
				t.Fatalf("seed %d, step %d: node %d has %q, conflict: %v; want %q, %v", seed, step, i,
					got.hash.Reveal(), got.hasConflict(), want, conflicting)
			}
		}
	}
}

func FuzzParseHash(f *testing.F) {
	f.Add("$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA")
	f.Add("$argon2id$v=19$m=4294967295,t=2,p=1$AAAA$AAAA")
	f.Add("$$$$$")
	f.Fuzz(func(t *testing.T, text string) {
		h, err := parseHash(text)
		if err == nil && (h.encode() != text || !h.within(maxHashParams)) {
			t.Errorf("%q is read as %q", text, h.encode())
		}
	})
}

// During disaster recovery, applications may try to log in before the users are restored. The same
// password must work as soon as it is imported, despite the earlier failure.
func TestLoginSucceedsAfterPasswordIsImported(t *testing.T) {
	var clock causal.HLC
	old, m := newManagerWithKey(t, 1, &clock), newManagerWithKey(t, 2, &clock)
	now, password := func() time.Time { return noon }, secret.New(validPassword)
	noError(t, NewAuthenticator(old, 1, now, rand.Reader).SetPassword(t.Context(), "ann", password))

	l := NewAuthenticator(m, 1, now, rand.Reader)
	if _, err := l.Login(t.Context(), "ann", "192.0.2.1:4000", password); !errors.Is(err, ErrInvalidCredentials) {
		t.Fatalf("login before the import returned %v, want ErrInvalidCredentials", err)
	}
	_, err := m.Import(BackupAt(clock, old.archivedCopy(t), ArchiveCopy{}), true)
	noError(t, err)
	if _, err := l.Login(t.Context(), "ann", "192.0.2.1:4000", password); err != nil {
		t.Errorf("login after the import: %v", err)
	}
}
