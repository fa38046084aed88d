package oidc

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// maxCachedTokens bounds the cache of verified tokens to about 2 MB.
const maxCachedTokens = 10_000

// Options configure a Verifier.
type Options struct {
	// Issuers maps the HTTPS URL of each trusted issuer to the label in its users' names. The labels must differ, and
	// one may be empty. The map may be empty if KeysFile names the only issuer.
	Issuers map[string]string
	// Audience is the value that a token's "aud" claim must contain.
	Audience string
	// KeysFile, if set, is a file with a JWKS, or with an array of one for each issuer. Nothing is fetched then.
	KeysFile string
	// Store keeps the fetched keys, so that a node can restart while an issuer is down.
	Store Store
	// Transport fetches the keys. The default is that of net/http.
	Transport http.RoundTripper
	Now       func() time.Time
	Log       *slog.Logger
}

// Verifier verifies tokens. It is safe for concurrent use.
type Verifier struct {
	opts    Options
	sources []*source
	trust   atomic.Pointer[trust]
	// updating is a lock for replacing trust, which includes a write to the Store.
	updating chan struct{}
}

// trust holds the keys at one moment, and the tokens that they have verified. A change of the keys replaces it as
// a whole, so no cached token outlasts a withdrawn key.
type trust struct {
	keysByIssuer map[string]keySet // has every trusted issuer; immutable

	mu       sync.RWMutex
	verified map[[sha256.Size]byte]Identity
}

// New returns a Verifier with the stored keys, or with those of the file. It contacts no issuer. A file that is
// missing or invalid is not an error, because it may arrive later; see [Verifier.Problems].
func New(o Options) (*Verifier, error) {
	v := &Verifier{opts: o, updating: make(chan struct{}, 1)}
	keysByIssuer, err := v.loadStoredKeys()
	if err != nil {
		return nil, err
	}
	v.trust.Store(&trust{keysByIssuer: keysByIssuer})
	if o.KeysFile != "" {
		v.sources = []*source{v.newFileSource()}
		v.sources[0].refresh(context.Background())
		return v, nil
	}
	for _, issuer := range slices.Sorted(maps.Keys(keysByIssuer)) {
		v.sources = append(v.sources, v.newIssuerSource(issuer))
	}
	return v, nil
}

// Run keeps the keys current until ctx is canceled.
func (v *Verifier) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, s := range v.sources {
		wg.Go(func() { s.run(ctx) })
	}
	wg.Wait()
}

// Problems describes each source of keys whose latest refresh failed or gave no usable key, and each issuer with
// a defective signing key.
func (v *Verifier) Problems() (problems []string) {
	for _, s := range v.sources {
		if problem := s.problem.Load(); problem != nil {
			problems = append(problems, *problem)
		}
	}
	keysByIssuer := v.trust.Load().keysByIssuer
	for _, issuer := range slices.Sorted(maps.Keys(keysByIssuer)) {
		skipped := keysByIssuer[issuer].skipped
		if i := slices.IndexFunc(skipped, func(k skippedKey) bool { return k.isDefective }); i >= 0 {
			problems = append(problems, fmt.Sprintf("issuer %s: %s", issuer, skipped[i]))
		}
	}
	return problems
}

// Verify returns the identity in a token, or the reason why it is invalid. It blocks only if the token's key is
// unknown, and then for at most maxRefreshWait.
func (v *Verifier) Verify(ctx context.Context, text string) (Identity, error) {
	digest, t := sha256.Sum256([]byte(text)), v.trust.Load()
	t.mu.RLock()
	id, isCached := t.verified[digest]
	t.mu.RUnlock()
	if isCached {
		return id, id.checkTime(v.opts.Now())
	}
	issuer, err := t.issuerOf(text, v.opts.Audience)
	if err != nil {
		return Identity{}, err
	}
	id, err = verify(text, t.keysByIssuer[issuer], v.opts.Issuers[issuer])
	if errors.Is(err, errUnknownKey) {
		for _, s := range v.sources {
			if s.issuer == issuer {
				s.request(ctx)
			}
		}
		if latest := v.trust.Load(); latest != t {
			t = latest
			id, err = verify(text, t.keysByIssuer[issuer], v.opts.Issuers[issuer])
		}
		if t.keysByIssuer[issuer].text == nil {
			return Identity{}, ErrNoKeys
		}
	}
	if err == nil {
		err = id.checkTime(v.opts.Now())
	}
	if err == nil {
		t.remember(digest, id)
	}
	return id, err
}

// issuerOf returns the trusted issuer that a token names, if the token also names audience.
func (t *trust) issuerOf(text, audience string) (string, error) {
	a, err := readAddressee(text)
	if err != nil {
		return "", err
	}
	switch _, isTrusted := t.keysByIssuer[a.Issuer]; {
	case len(t.keysByIssuer) == 0:
		return "", fmt.Errorf("%w, or %w", ErrForeign, ErrNoKeys)
	case !isTrusted:
		return "", fmt.Errorf("%w: its issuer %.128q is not in --oidc-issuers", ErrForeign, a.Issuer)
	case !a.Audience.Contains(audience):
		return "", fmt.Errorf("%w: its audience is %.128q, but must include %q", ErrForeign, a.Audience[:min(len(a.Audience), 3)], audience)
	}
	return a.Issuer, nil
}

func (t *trust) remember(digest [sha256.Size]byte, id Identity) {
	t.mu.Lock()
	defer t.mu.Unlock()
	// Starting over is enough, because a token that is still in use costs only one more verification.
	if t.verified == nil || len(t.verified) >= maxCachedTokens {
		t.verified = map[[sha256.Size]byte]Identity{}
	}
	t.verified[digest] = id
}
