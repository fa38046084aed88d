// Package sigv4 verifies the AWS Signature Version 4 of DynamoDB requests.
//
// Verification has two steps, so that a server can reject an unknown access key before it reads the
// body: [Parse] checks the headers, and [Signature.Verify] checks the signature itself. Only the
// Authorization header is supported; DynamoDB clients do not use presigned URLs.
package sigv4

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"
)

const (
	algorithm       = "AWS4-HMAC-SHA256"
	service         = "dynamodb"
	scopeTerminator = "aws4_request"
	dateLayout      = "20060102"
	timeLayout      = "20060102T150405Z"

	// maxSkew is the maximum difference between the signing time and the server's clock.
	maxSkew = 15 * time.Minute
	// maxAuthorizationBytes fits the longest access key ID and more than 100 signed headers.
	maxAuthorizationBytes = 4 << 10
)

// Every error of this package matches exactly one of these. Its text is safe to send to the client.
var (
	// ErrUnsigned indicates a request without an Authorization header.
	ErrUnsigned = errors.New("the request has no Authorization header; sign it with an access key")
	// ErrIncomplete indicates a malformed signature, or one that omits Host or X-Amz-Target.
	ErrIncomplete = errors.New("incomplete signature")
	// ErrInvalid indicates a signature that does not match the request, the time or the service.
	ErrInvalid = errors.New("invalid signature")
)

// signatureError wraps ErrIncomplete or ErrInvalid without adding that error's text to the message.
// AWS SDKs parse some messages, so their wording must be exact.
type signatureError struct {
	sentinel error
	message  string
}

func (e *signatureError) Error() string { return e.message }
func (e *signatureError) Unwrap() error { return e.sentinel }

func errorf(sentinel error, format string, args ...any) error {
	return &signatureError{sentinel, fmt.Sprintf(format, args...)}
}

// Signature is the well-formed but unverified signature of a request.
type Signature struct {
	// KeyID is the access key ID. It proves nothing about the caller until Verify succeeds.
	KeyID string

	scope                  string // date/region/service/terminator
	signedAt               time.Time
	canonicalRequestPrefix []byte // the canonical request without the body's hash
	mac                    []byte // the HMAC that the client sent as its signature
}

// Parse extracts the signature of r and checks everything that needs neither the secret nor the
// body. It accepts any region. It does not read the body or retain r.
func Parse(r *http.Request, now time.Time) (*Signature, error) {
	credential, signedHeaders, macHex, err := parseAuthorization(r.Header.Values("Authorization"))
	if err != nil {
		return nil, err
	}
	s := new(Signature)
	if s.KeyID, s.scope, _ = strings.Cut(credential, "/"); s.KeyID == "" || strings.Count(s.scope, "/") != 3 {
		return nil, errorf(ErrIncomplete,
			"the Credential parameter must have the form KEY/DATE/REGION/%s/%s", service, scopeTerminator)
	}
	if s.mac, err = hex.DecodeString(macHex); err != nil || len(s.mac) != sha256.Size {
		return nil, errorf(ErrIncomplete, "the Signature parameter must consist of 64 hexadecimal digits")
	}
	if err := checkSignedHeaders(signedHeaders); err != nil {
		return nil, err
	}
	if s.signedAt, err = signingTime(r.Header); err != nil {
		return nil, err
	}
	if err := checkScope(s.scope, s.signedAt); err != nil {
		return nil, err
	}
	if err := checkSkew(s.signedAt, now); err != nil {
		return nil, err
	}
	if s.canonicalRequestPrefix, err = canonicalRequest(r, signedHeaders); err != nil {
		return nil, err
	}
	return s, nil
}

// Verify returns an error that matches ErrInvalid unless the request and body were signed with
// secret. It always hashes body, regardless of X-Amz-Content-Sha256, and compares in constant time.
func (s *Signature) Verify(secret string, body []byte) error {
	bodyHash := sha256.Sum256(body)
	requestHash := sha256.Sum256(hex.AppendEncode(slices.Clip(s.canonicalRequestPrefix), bodyHash[:]))
	stringToSign := algorithm + "\n" + s.signedAt.Format(timeLayout) + "\n" + s.scope + "\n" +
		hex.EncodeToString(requestHash[:])
	key := []byte("AWS4" + secret)
	for part := range strings.SplitSeq(s.scope, "/") {
		key = computeMAC(key, part)
	}
	if !hmac.Equal(computeMAC(key, stringToSign), s.mac) {
		return errorf(ErrInvalid, "the signature does not match the request; "+
			"check the secret access key, and that no proxy changes the Host header, the path or the body")
	}
	return nil
}

func computeMAC(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	_, _ = h.Write([]byte(text)) // never fails
	return h.Sum(nil)
}

// parseAuthorization returns the parameters of the Authorization header. Its errors do not repeat
// the header, which may hold a secret of another authentication scheme.
func parseAuthorization(values []string) (credential, signedHeaders, macHex string, err error) {
	if len(values) == 0 {
		return "", "", "", ErrUnsigned
	}
	params, ok := strings.CutPrefix(values[0], algorithm+" ")
	if !ok || len(values) > 1 || len(values[0]) > maxAuthorizationBytes {
		return "", "", "", errorf(ErrIncomplete,
			"the request must have one Authorization header of at most %d bytes that starts with %s",
			maxAuthorizationBytes, algorithm)
	}
	fields := strings.FieldsFunc(params, func(c rune) bool { return c == ',' || c == ' ' })
	for _, field := range fields {
		switch name, value, _ := strings.Cut(field, "="); name {
		case "Credential":
			credential = value
		case "SignedHeaders":
			signedHeaders = value
		case "Signature":
			macHex = value
		}
	}
	if len(fields) != 3 || credential == "" || signedHeaders == "" || macHex == "" {
		return "", "", "", errorf(ErrIncomplete,
			"the Authorization header must have exactly the parameters Credential, SignedHeaders and Signature")
	}
	return credential, signedHeaders, macHex, nil
}

// checkSignedHeaders validates the SignedHeaders parameter. Rejecting repeated names keeps the size
// of the canonical request proportional to that of the headers.
func checkSignedHeaders(list string) error {
	names, previous := strings.Split(list, ";"), ""
	for _, name := range names {
		if name <= previous || name != strings.ToLower(name) {
			return errorf(ErrIncomplete, "SignedHeaders must list distinct lowercase names in sorted order")
		}
		previous = name
	}
	if !slices.Contains(names, "host") || !slices.Contains(names, "x-amz-target") {
		return errorf(ErrIncomplete, "SignedHeaders must include host and x-amz-target")
	}
	return nil
}

// signingTime returns the time of signing in UTC. The date header need not be listed in
// SignedHeaders, because the signature always covers the signing time.
func signingTime(h http.Header) (time.Time, error) {
	text := h.Get("X-Amz-Date")
	if text == "" {
		text = h.Get("Date")
	}
	for _, layout := range []string{timeLayout, http.TimeFormat, time.RFC1123Z} {
		if t, err := time.Parse(layout, text); err == nil {
			return t.UTC().Truncate(time.Second), nil
		}
	}
	return time.Time{}, errorf(ErrIncomplete, "the request needs an X-Amz-Date header of the form YYYYMMDDTHHMMSSZ")
}

func checkScope(scope string, signedAt time.Time) error {
	prefix, suffix := signedAt.Format(dateLayout)+"/", "/"+service+"/"+scopeTerminator
	if !strings.HasPrefix(scope, prefix) || !strings.HasSuffix(scope, suffix) {
		return errorf(ErrInvalid, "the credential scope must be %sREGION%s, but is %.100q", prefix, suffix, scope)
	}
	return nil
}

// checkSkew limits the time for which a request can be replayed. The messages have the same form as
// those of AWS, because some SDKs correct their clocks from the server's time in the parentheses.
func checkSkew(signedAt, now time.Time) error {
	format := func(t time.Time) string { return t.UTC().Format(timeLayout) }
	if earliest := now.Add(-maxSkew); signedAt.Before(earliest) {
		return errorf(ErrInvalid, "Signature expired: %s is now earlier than %s (%s - %.0f min.)",
			format(signedAt), format(earliest), format(now), maxSkew.Minutes())
	}
	if latest := now.Add(maxSkew); signedAt.After(latest) {
		return errorf(ErrInvalid, "Signature not yet current: %s is still later than %s (%s + %.0f min.)",
			format(signedAt), format(latest), format(now), maxSkew.Minutes())
	}
	return nil
}
