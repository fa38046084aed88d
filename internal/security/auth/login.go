package auth

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/security/secret"
)

const (
	// LoginTTL is the lifetime of a token that Login issues.
	LoginTTL = 12 * time.Hour
	// maxHashWaiters limits the number of callers that wait for their turn to hash a password.
	maxHashWaiters = 64
	// A node allows a burst of failureBurst failed logins, plus one every ten seconds. It treats
	// further failures as password guessing. Each of those logins sleeps for failureDelay while it
	// holds the password hashing semaphore (Authenticator.hashSem). That limits the CPU time that
	// guessing can take from reads and writes.
	failureBurst = 10
	failureDelay = time.Second
)

// Errors returned by Login.
var (
	ErrInvalidCredentials = errors.New("incorrect user name or password")
	ErrTooManyLogins      = errors.New("too many concurrent logins; try again in a moment")
)

// BackoffError rejects a login because of too many recent failures. Remaining is the time until the
// next attempt is allowed.
type BackoffError struct {
	User      string
	Remaining time.Duration
}

// Error implements error. The message says when to retry.
func (e *BackoffError) Error() string {
	return fmt.Sprintf("too many failed login attempts for user %s from your address; try again in %v", e.User,
		(e.Remaining + time.Second - 1).Truncate(time.Second))
}

// Authenticator verifies and sets passwords. It limits concurrent hashing, which is expensive in
// memory and CPU time.
type Authenticator struct {
	manager *Manager
	now     func() time.Time
	random  io.Reader
	// hashSem is a semaphore with one slot for each password that may be hashed concurrently.
	hashSem        chan struct{}
	failureDelay   time.Duration    // pause after a failed login that exceeds failureLimiter
	failureLimiter *rate.Limiter    // node-wide rate of failed logins that cause no pause
	hashAdmission  admissionCounter // limits the callers that hold or wait for hashSem
	failureBackoff loginThrottle    // tracks failed logins per user and client address
}

// admissionCounter limits the number of callers that are hashing a password or waiting to do so.
// One client address may use at most a sixteenth of the limit, so that it cannot lock out other
// clients.
type admissionCounter struct {
	mu            sync.Mutex
	total         int
	callersByAddr map[string]int
}

// tryAdmit counts a new caller from addr and returns true, unless that would exceed a limit. An
// admitted caller must call release.
func (c *admissionCounter) tryAdmit(addr string, limit int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.total >= limit || c.callersByAddr[addr] >= limit/16 {
		return false
	}
	if c.callersByAddr == nil {
		c.callersByAddr = make(map[string]int)
	}
	c.total++
	c.callersByAddr[addr]++
	return true
}

func (c *admissionCounter) release(addr string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.total--
	if c.callersByAddr[addr]--; c.callersByAddr[addr] == 0 {
		delete(c.callersByAddr, addr)
	}
}

// NewAuthenticator returns an Authenticator that hashes on at most a quarter of the processors (at
// least one).
func NewAuthenticator(m *Manager, processors int, now func() time.Time, random io.Reader) *Authenticator {
	return &Authenticator{manager: m, now: now, random: random, hashSem: make(chan struct{}, max(1, processors/4)),
		failureDelay:   failureDelay,
		failureLimiter: rate.NewLimiter(rate.Every(10*failureDelay), failureBurst)}
}

// Login verifies a user's password and returns a token. addr is the client's address. Errors
// include ErrInvalidCredentials, ErrTooManyLogins, ErrNoKeys and *BackoffError.
func (l *Authenticator) Login(ctx context.Context, user, addr string, password secret.Text) (Token, error) {
	if identity.ValidateAnyUserName(user) != nil || len(password.Reveal()) > maxPasswordLen {
		return Token{}, ErrInvalidCredentials // cannot be valid, so failing fast leaks nothing
	}
	src := newLoginSource(user, addr)
	current := l.manager.current.Load()
	stored := current.doc.passwords[user]
	digest := digestPassword(password, stored)
	// Reject a repeat of the last wrong password without counting it as a failure. Otherwise, a
	// client that keeps retrying an old password would lock its user out.
	if l.failureBackoff.isSameWrongPassword(src, digest) {
		return Token{}, fmt.Errorf("%w (user %s)", ErrInvalidCredentials, user)
	}
	checkBackoff := func() error {
		if left := l.failureBackoff.remainingBackoff(src, l.now()); left > 0 {
			return &BackoffError{user, left}
		}
		return nil
	}
	if err := checkBackoff(); err != nil {
		return Token{}, err
	}
	release, err := l.acquireHashSlot(ctx, src.addr)
	if err != nil {
		return Token{}, err
	}
	defer release()
	if err := checkBackoff(); err != nil { // other attempts may have failed during the wait
		return Token{}, err
	}
	current = l.manager.current.Load() // the password may have changed during the wait
	stored = current.doc.passwords[user]
	digest = digestPassword(password, stored)
	want, hasPassword := dummyHash, false
	if text := stored.hash.Reveal(); text != "" && !stored.hasConflict() {
		if want, err = parseHash(text); err != nil {
			return Token{}, fmt.Errorf("user %s: %w; set the password again", user, err)
		}
		hasPassword = true
	}
	ok := want.matches(password) && hasPassword
	l.failureBackoff.record(src, digest, ok, l.now())
	if !ok {
		if !l.failureLimiter.AllowN(l.now(), 1) {
			workers.Sleep(ctx, l.failureDelay)
		}
		return Token{}, fmt.Errorf("%w (user %s)", ErrInvalidCredentials, user)
	}
	return current.issueToken(current.newClaims(user), l.now(), LoginTTL)
}

// SetPassword sets a user's password, or removes it if password is empty. Errors include
// ErrPasswordLength, ErrDocumentTooLarge and ErrTooManyLogins.
func (l *Authenticator) SetPassword(ctx context.Context, user string, password secret.Text) error {
	text := ""
	if n := len(password.Reveal()); n > 0 {
		if n < minPasswordLen || n > maxPasswordLen {
			return ErrPasswordLength
		}
		release, err := l.acquireHashSlot(ctx, "")
		if err != nil {
			return err
		}
		defer release()
		h, err := newHash(password, l.random)
		if err != nil {
			return err
		}
		text = h.encode()
	}
	return l.manager.SetPassword(user, text)
}

// acquireHashSlot waits for a hashing slot for the client at addr. It returns ErrTooManyLogins if
// too many callers are waiting.
func (l *Authenticator) acquireHashSlot(ctx context.Context, addr string) (release func(), err error) {
	if !l.hashAdmission.tryAdmit(addr, maxHashWaiters+cap(l.hashSem)) {
		return nil, ErrTooManyLogins
	}
	done, err := workers.Acquire(ctx, l.hashSem)
	if err != nil {
		l.hashAdmission.release(addr)
		return nil, err
	}
	return func() {
		done()
		l.hashAdmission.release(addr)
	}, nil
}
