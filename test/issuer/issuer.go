// Package issuer is an issuer of signed tokens (JWTs) for tests. It signs with the standard library, so that it
// shares no code with the verifier.
package issuer

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Subject is the default subject of a token, and User is the user that it authenticates.
const Subject, User = "system:serviceaccount:shop:carts", "k8s.shop.carts"

// Key is a signing key.
type Key struct {
	ID      string
	private crypto.Signer
}

// NewKey returns a key for ES256.
func NewKey() Key { return Key{rand.Text(), must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))} }

// NewRSAKey returns a key for RS256.
func NewRSAKey(bits int) Key { return Key{rand.Text(), must(rsa.GenerateKey(rand.Reader, bits))} }

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

var encode = base64.RawURLEncoding.EncodeToString

func (k Key) public() map[string]string {
	if public, ok := k.private.Public().(*rsa.PublicKey); ok {
		return map[string]string{"kid": k.ID, "kty": "RSA", "alg": "RS256", "use": "sig", "n": encode(public.N.Bytes()), "e": "AQAB"}
	}
	point := must(k.private.Public().(*ecdsa.PublicKey).Bytes())
	return map[string]string{"kid": k.ID, "kty": "EC", "alg": "ES256", "crv": "P-256", "x": encode(point[1:33]), "y": encode(point[33:])}
}

func (k Key) sign(algorithm, content string) []byte {
	digest := sha256.Sum256([]byte(content))
	switch algorithm {
	case "RS256":
		return must(k.private.Sign(rand.Reader, digest[:], crypto.SHA256))
	case "ES256":
		r, s, err := ecdsa.Sign(rand.Reader, k.private.(*ecdsa.PrivateKey), digest[:])
		return append(must(r, err).FillBytes(make([]byte, 32)), s.FillBytes(make([]byte, 32))...)
	case "HS256": // with the public key as the secret, which a careless verifier would accept
		mac := hmac.New(sha256.New, must(json.Marshal(k.public())))
		mac.Write([]byte(content))
		return mac.Sum(nil)
	}
	return nil
}

// Claims overrides the claims of a token. A nil value removes a claim, and "alg" sets the header's algorithm.
type Claims map[string]any

// Issuer publishes keys and signs tokens. It is an http.Handler, and an http.RoundTripper without a network.
type Issuer struct {
	URL, Audience string
	// Down makes every request fail.
	Down atomic.Bool
	// Fetches counts the attempts to fetch the keys.
	Fetches atomic.Int64

	mu   sync.Mutex
	keys []Key
}

// Publish replaces the published keys.
func (i *Issuer) Publish(keys ...Key) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.keys = keys
}

// KeySet returns the published keys as a JWKS that also names the issuer.
func (i *Issuer) KeySet() []byte {
	i.mu.Lock()
	defer i.mu.Unlock()
	keys := []map[string]string{}
	for _, k := range i.keys {
		keys = append(keys, k.public())
	}
	return must(json.Marshal(map[string]any{"issuer": i.URL, "keys": keys}))
}

// Token returns a token with the claims of a pod's token, which is valid for ttl.
func (i *Issuer) Token(key Key, ttl time.Duration, changes Claims) string {
	now, uid := time.Now(), "6f1c8a52-3d0b-4c7e-9a41-b5e2d7f0c863"
	claims := Claims{
		"alg": key.public()["alg"], "iss": i.URL, "aud": []string{i.Audience}, "sub": Subject, "jti": rand.Text(),
		"iat": now.Unix(), "nbf": now.Unix(), "exp": now.Add(ttl).Unix(),
		"kubernetes.io": Claims{
			"namespace": "shop", "node": Claims{"name": "worker-1", "uid": uid},
			"pod": Claims{"name": "carts-7d9f6c5b8-x2kqp", "uid": uid}, "serviceaccount": Claims{"name": "carts", "uid": uid},
		},
	}
	maps.Copy(claims, changes)
	algorithm := claims["alg"].(string)
	maps.DeleteFunc(claims, func(name string, value any) bool { return name == "alg" || value == nil })
	content := encode(must(json.Marshal(Claims{"alg": algorithm, "kid": key.ID}))) + "." + encode(must(json.Marshal(claims)))
	return content + "." + encode(key.sign(algorithm, content))
}

// Refusal is a token that a node must refuse, with a part of the reason.
type Refusal struct {
	Token, Reason string
	// IsForeign is true if the token is not meant for the cluster.
	IsForeign bool
}

// Refusals returns one token for each kind of defect. key must be published.
func (i *Issuer) Refusals(key Key) []Refusal {
	with := func(c Claims) string { return i.Token(key, time.Hour, c) }
	valid, other, impostor := strings.Split(with(nil), "."), strings.Split(with(nil), "."), NewKey()
	impostor.ID = key.ID
	return []Refusal{
		{Token: i.Token(key, 0, nil), Reason: "the token expired at"},
		{Token: with(Claims{"nbf": time.Now().Add(time.Hour).Unix()}), Reason: "is not valid before"},
		{Token: with(Claims{"exp": nil}), Reason: "has no expiration time"},
		{Token: with(Claims{"exp": "never"}), Reason: "has the wrong type"},
		{Token: with(Claims{"alg": "none"}), Reason: "must be RS256 or ES256"},
		{Token: with(Claims{"alg": "HS256"}), Reason: "must be RS256 or ES256"},
		{Token: with(Claims{"groups": strings.Repeat("g", 8<<10)}), Reason: "is too large"},
		{Token: strings.Join(slices.Concat(valid[:1], other[1:2], valid[2:]), "."), Reason: "has signed the token"},
		{Token: i.Token(impostor, time.Hour, nil), Reason: "has signed the token"},
		{Token: with(Claims{"sub": nil}), Reason: "subject is missing"},
		{Token: with(Claims{"sub": Subject + strings.Repeat("s", 499)}), Reason: "513 characters (maximum 512)"},
		{Token: with(Claims{"iss": i.URL + "/other"}), Reason: "is not in --oidc-issuers", IsForeign: true},
		{Token: with(Claims{"aud": "vault", "groups": strings.Repeat("g", 8<<10)}), Reason: "but must include", IsForeign: true},
		{Token: with(Claims{"aud": nil}), Reason: "but must include", IsForeign: true},
	}
}

// ServeHTTP serves the discovery document and the keys.
func (i *Issuer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	isDiscovery := strings.HasSuffix(r.URL.Path, "/.well-known/openid-configuration")
	if isDiscovery {
		i.Fetches.Add(1)
	}
	switch {
	case i.Down.Load():
		w.WriteHeader(http.StatusServiceUnavailable)
	case isDiscovery:
		_ = json.NewEncoder(w).Encode(Claims{"issuer": i.URL, "jwks_uri": i.URL + "/keys"}) // the client reports a failure
	default:
		_, _ = w.Write(i.KeySet())
	}
}

// RoundTrip serves a request for the issuer's URL.
func (i *Issuer) RoundTrip(r *http.Request) (*http.Response, error) {
	if !strings.HasPrefix(r.URL.String(), i.URL+"/") {
		return nil, errors.New("no such host")
	}
	w := httptest.NewRecorder()
	i.ServeHTTP(w, r)
	return w.Result(), nil
}
