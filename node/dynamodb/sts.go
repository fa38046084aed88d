package dynamodb

import (
	"crypto/rand"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/internal/security/oidc"
	"github.com/starling-db/starling/internal/transport/nodehttp"
)

// AWS SDKs sign their requests, and cannot send a bearer token. They can exchange one for an access key, with the
// action AssumeRoleWithWebIdentity of the AWS Security Token Service (STS), which this file serves.

const (
	stsAction    = "AssumeRoleWithWebIdentity"
	stsNamespace = "https://sts.amazonaws.com/doc/2011-06-15/"
	// maxExchangedKeyTTL limits how long an access key outlasts the withdrawal of the key that signed its token.
	maxExchangedKeyTTL = time.Hour
	// stsSessionToken fills a field that SDKs require. The DynamoDB API does not need it.
	stsSessionToken = "starling"
)

// stsParameters lists the accepted parameters. SDKs require a role and a session name, which have no meaning here.
// A session policy is not among them, because ignoring it would grant more than the caller asked for.
var stsParameters = []string{"Action", "Version", "WebIdentityToken", "DurationSeconds", "RoleArn", "RoleSessionName"}

type stsResponse struct {
	XMLName         xml.Name `xml:"AssumeRoleWithWebIdentityResponse"`
	Namespace       string   `xml:"xmlns,attr"`
	AccessKeyID     string   `xml:"AssumeRoleWithWebIdentityResult>Credentials>AccessKeyId"`
	SecretAccessKey string   `xml:"AssumeRoleWithWebIdentityResult>Credentials>SecretAccessKey"`
	SessionToken    string   `xml:"AssumeRoleWithWebIdentityResult>Credentials>SessionToken"`
	Expiration      string   `xml:"AssumeRoleWithWebIdentityResult>Credentials>Expiration"`
	// Some SDKs read the account from this ARN.
	UserARN   string `xml:"AssumeRoleWithWebIdentityResult>AssumedRoleUser>Arn"`
	UserID    string `xml:"AssumeRoleWithWebIdentityResult>AssumedRoleUser>AssumedRoleId"`
	RequestID string `xml:"ResponseMetadata>RequestId"`
}

type stsError struct {
	XMLName   xml.Name `xml:"ErrorResponse"`
	Namespace string   `xml:"xmlns,attr"`
	Type      string   `xml:"Error>Type"`
	Code      string   `xml:"Error>Code"`
	Message   string   `xml:"Error>Message"`
	RequestID string   `xml:"RequestId"`
	status    int
}

func stsErrorf(status int, code, format string, args ...any) *stsError {
	e := &stsError{
		Namespace: stsNamespace, Type: "Sender", Code: code, Message: fmt.Sprintf(format, args...), RequestID: rand.Text(), status: status,
	}
	if status >= http.StatusInternalServerError {
		e.Type = "Receiver"
	}
	return e
}

// isForSTS reports whether a POST request is in the protocol of STS, on a node that accepts tokens.
func (r *request) isForSTS() bool {
	return r.http.Header.Get("X-Amz-Target") == "" && r.node.Config.TokenAudience() != "" &&
		strings.HasPrefix(strings.ToLower(r.http.Header.Get("Content-Type")), "application/x-www-form-urlencoded")
}

func (r *request) serveSTS() {
	var body any
	code := http.StatusOK
	if response, e := r.exchangeToken(); e != nil {
		body, code = e, e.status
		r.node.CloseIfUnhealthy(r.w, code)
	} else {
		body = response
	}
	r.w.Header().Set("Content-Type", "text/xml")
	r.w.Header().Set("Cache-Control", "no-store")
	r.w.WriteHeader(code)
	_ = xml.NewEncoder(r.w).Encode(body) // fails only if the client has disconnected
}

func (r *request) exchangeToken() (*stsResponse, *stsError) {
	if err := r.node.CheckConnection(r.http); err != nil {
		return nil, stsErrorf(http.StatusServiceUnavailable, "ServiceUnavailable", "%s", status.Convert(err).Message())
	}
	// The caller is not authenticated yet, so the body must be small enough to need no reserved memory.
	body, err := io.ReadAll(http.MaxBytesReader(r.w, r.http.Body, nodehttp.SmallBodyBytes))
	if err != nil {
		return nil, stsErrorf(http.StatusBadRequest, "ValidationError", "failed to read a request of at most %d bytes: %v",
			nodehttp.SmallBodyBytes, err)
	}
	token, ttl, e := parseSTSRequest(r.http.URL.RawQuery, string(body))
	if e != nil {
		return nil, e
	}
	// A node that is starting may have missed a revocation.
	if reason := r.node.NotReady(); reason != "" {
		return nil, stsErrorf(http.StatusServiceUnavailable, "ServiceUnavailable", "the node is not ready")
	}
	key, user, expires, err := r.node.ExchangeToken(r.http.Context(), token, ttl)
	if err != nil {
		return nil, stsRefusal(err)
	}
	// The SDK for Go signs with a key up to the announced time, by its own clock, and does not retry a refusal.
	expires = expires.Add(-min(time.Minute, time.Until(expires)/4))
	return &stsResponse{
		Namespace: stsNamespace, AccessKeyID: key.ID, SecretAccessKey: key.Secret.Reveal(), SessionToken: stsSessionToken,
		Expiration: expires.UTC().Format(time.RFC3339), UserARN: "arn:aws:sts::000000000000:assumed-role/starling/" + user,
		UserID: "starling:" + user, RequestID: rand.Text(),
	}, nil
}

// parseSTSRequest returns the token and the longest lifetime of the access key. Its errors quote no value, because
// any of them may be a misplaced token.
func parseSTSRequest(query, body string) (token string, ttl time.Duration, _ *stsError) {
	form, err := url.ParseQuery(query + "&" + body)
	if err != nil {
		return "", 0, stsErrorf(http.StatusBadRequest, "MalformedQueryString", "the parameters are not correctly encoded")
	}
	if form.Get("Action") != stsAction {
		return "", 0, stsErrorf(http.StatusBadRequest, "InvalidAction", "the only action of STS that Starling supports is %s", stsAction)
	}
	for name, values := range form {
		if !slices.Contains(stsParameters, name) || len(values) > 1 {
			return "", 0, stsErrorf(http.StatusBadRequest, "ValidationError", "the parameter %.24q is repeated or not supported", name)
		}
	}
	if ttl = maxExchangedKeyTTL; form.Has("DurationSeconds") {
		seconds, err := strconv.ParseUint(form.Get("DurationSeconds"), 10, 32)
		if err != nil || seconds == 0 {
			return "", 0, stsErrorf(http.StatusBadRequest, "ValidationError", "DurationSeconds must be a positive integer")
		}
		ttl = min(ttl, time.Duration(seconds)*time.Second)
	}
	// SDKs send the token's file as it is, with any line break.
	return strings.TrimSpace(form.Get("WebIdentityToken")), ttl, nil
}

func stsRefusal(err error) *stsError {
	switch s, isFromGate := status.FromError(err); {
	case isFromGate:
		return stsErrorf(http.StatusForbidden, "AccessDenied", "%s", s.Message())
	case errors.Is(err, auth.ErrNoGrant):
		return stsErrorf(http.StatusForbidden, "AccessDenied", "%v", err)
	case errors.Is(err, auth.ErrNoKeys), errors.Is(err, oidc.ErrNoKeys):
		return stsErrorf(http.StatusServiceUnavailable, "ServiceUnavailable", "%v", err)
	case errors.Is(err, oidc.ErrExpired):
		return stsErrorf(http.StatusBadRequest, "ExpiredTokenException", "%v", err)
	}
	return stsErrorf(http.StatusBadRequest, "InvalidIdentityToken", "%v", err)
}
