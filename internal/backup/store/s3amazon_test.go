package store

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestUploadsCarryEncryptionAndStorageClass(t *testing.T) {
	const arn = "arn:aws:kms:eu-west-1:111122223333:key/1234"
	for params, want := range map[string][3]string{
		"&sse=AES256":                             {"AES256"},
		"&sse=aws:kms&storage-class=TAPE_POOL":    {"aws:kms", "", "TAPE_POOL"},
		"&sse=aws:kms:dsse&sse-kms-key-id=" + arn: {"aws:kms:dsse", arn},
	} {
		address, o := startFakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
			got := [3]string{r.Header.Get("X-Amz-Server-Side-Encryption"),
				r.Header.Get("X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id"), r.Header.Get("X-Amz-Storage-Class")}
			if r.Method == http.MethodPut && r.URL.RawQuery == "" || r.URL.Query().Has("uploads") {
				return got != want && respondWithS3Error(w, r, http.StatusForbidden, "AccessDenied")
			}
			decodePart(r)
			return got != [3]string{} && respondWithS3Error(w, r, http.StatusBadRequest, "InvalidArgument")
		})
		o.maxPutSize = 5
		err := mustOpen(t, address, o).Create(t.Context(), "a", strings.NewReader("a"), 1)
		if !errors.Is(err, ErrDenied) || !strings.Contains(err.Error(), "sse=") {
			t.Errorf("without parameters: %v, want ErrDenied with a hint", err)
		}
		s := mustOpen(t, address+params, o)
		for _, object := range []string{"small", "multipart"} {
			mustCreate(t, s, object, object)
			mustSucceed(t, s.Replace(t.Context(), object, strings.NewReader(object), int64(len(object))))
			if got := mustRead(t, s, object, 0, 100); got != object {
				t.Errorf("%s: read %q, want %q", params, got, object)
			}
		}
	}
}

func TestStorageClassAppliesOnlyWhereItPays(t *testing.T) {
	var sent atomic.Value
	address, o := startFakeS3(t, func(_ http.ResponseWriter, r *http.Request) bool {
		sent.Store(r.Header.Get("X-Amz-Storage-Class"))
		return false
	})
	for i, c := range []struct {
		class    string
		size     int
		lifetime time.Duration // 0 if unknown
		want     bool
	}{
		{"STANDARD_IA", 1 << 20, 30 * day, true}, {"STANDARD_IA", 1 << 20, 8 * day, false},
		{"STANDARD_IA", 1 << 20, 0, false}, {"STANDARD_IA", 127 << 10, 1000 * day, false},
		{"GLACIER_IR", 400_000, 90 * day, true}, {"GLACIER_IR", 1 << 20, 30 * day, false},
		{"INTELLIGENT_TIERING", 1 << 20, 8 * day, false}, {"REDUCED_REDUNDANCY", 1, 0, true},
	} {
		ctx := t.Context()
		if c.lifetime > 0 {
			ctx = WithLifetime(ctx, func() time.Duration { return c.lifetime })
		}
		s := mustOpen(t, address+"&storage-class="+c.class, o)
		mustSucceed(t, s.Create(ctx, strconv.Itoa(i), bytes.NewReader(make([]byte, c.size)), int64(c.size)))
		if want := map[bool]string{true: c.class}[c.want]; sent.Load() != want {
			t.Errorf("%+v: the object has the class %q, want %q", c, sent.Load(), want)
		}
	}
}

// decodePart removes the chunk signatures from a part, which gofakes3 does only for whole objects.
func decodePart(r *http.Request) {
	if r.URL.Query().Has("partNumber") {
		part, _ := io.ReadAll(httputil.NewChunkedReader(r.Body))
		r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(part)), int64(len(part))
		r.Header.Del("X-Amz-Content-Sha256")
		r.Header.Set("Content-Length", strconv.Itoa(len(part)))
	}
}

func TestInvalidS3Parameters(t *testing.T) {
	for _, query := range []string{
		"sse=kms", "sse=", "sse=AES256&sse=aws:kms", "sse=AES256;region=x", "sse-kms-key-id=k",
		"sse=AES256&sse-kms-key-id=k", "sse=aws:kms&sse-kms-key-id=a%0Ab", "storage-class=GLACIER",
		"storage-class=DEEP_ARCHIVE", "storage-class=glacier", "storage-class=EXPRESS_ONEZONE",
		"addressing=dns", "addressing=", "addressing=path&addressing=virtual",
		"region=a&region=b", "region=a;endpoint=http://b", "endpoint=%zz",
	} {
		if _, err := parseS3Params(query); err == nil {
			t.Errorf("%s was accepted", query)
		}
	}
}

func TestMultipartUploadIsConditional(t *testing.T) {
	var parts, completions, aborts atomic.Int32
	address, o := startFakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
		conditional := r.Header.Get("If-None-Match") == "*"
		switch completes := r.Method == http.MethodPost && r.URL.Query().Has("uploadId"); {
		case completes && !conditional: // the shipped bucket policy
			return respondWithS3Error(w, r, http.StatusForbidden, "AccessDenied")
		case completes:
			return completions.Add(1) > 1 && respondWithS3Error(w, r, http.StatusPreconditionFailed, "PreconditionFailed")
		case conditional:
			return respondWithS3Error(w, r, http.StatusNotImplemented, "NotImplemented")
		case r.Method == http.MethodPut && r.Header.Get("Content-Md5") == "": // Object Lock
			return respondWithS3Error(w, r, http.StatusBadRequest, "InvalidRequest")
		case r.Method == http.MethodPut && parts.Add(1) == 2:
			return respondWithS3Error(w, r, http.StatusServiceUnavailable, "SlowDown")
		case r.Method == http.MethodDelete:
			aborts.Add(1)
		}
		decodePart(r)
		return false
	})
	o.retry, o.maxPutSize = longTimeoutPolicy, 1
	s, object := mustOpen(t, address, o), randomObject(16<<20+100)
	mustCreate(t, s, "a", object)
	if parts.Load() != 3 {
		t.Errorf("sent %d parts, want two and one retry", parts.Load())
	}
	if err := s.Create(t.Context(), "a", strings.NewReader("other"), 5); !errors.Is(err, ErrExists) {
		t.Errorf("creating the object again: %v", err)
	}
	if aborts.Load() != 1 {
		t.Errorf("aborted %d uploads, want 1", aborts.Load())
	}
	if mustRead(t, s, "a", 0, 17<<20) != object {
		t.Error("the object differs from the upload")
	}
}

func TestExplicitEndpointIsLiteral(t *testing.T) {
	var host atomic.Value
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host.Store(r.Host)
		if strings.HasPrefix(r.Host, "oregon.") && !strings.Contains(r.Host, "us-west-2") {
			w.Header().Set("X-Amz-Bucket-Region", "us-west-2")
			respondWithS3Error(w, r, http.StatusMovedPermanently, "PermanentRedirect")
			return
		}
		w.WriteHeader(http.StatusNoContent)
	}))
	defer server.Close()
	_, o := startFakeS3(t, nil)
	o.dial = dialOnly(server)
	send := func(bucket, endpoint string) error {
		s := mustOpen(t, "s3://"+bucket+"?endpoint=http://"+endpoint, o)
		defer s.CloseIdle()
		s.transport.Proxy = nil
		host.Store("")
		return s.Delete(t.Context(), "a")
	}
	for _, c := range [][2]string{
		{"vault", "s3.eu-west-1.amazonaws.com"}, {"my.vault", "s3.eu-west-1.amazonaws.com"},
		{"vault", "s3.dualstack.eu-west-1.amazonaws.com"}, {"my.vault", "s3.dualstack.eu-west-1.amazonaws.com"},
		{"vault", "s3.xx-future-9.amazonaws.com"}, {"vault", "s3-eu-west-1.amazonaws.com"},
		{"vault", "s3.eu-west-1.amazonaws.com:8080"}, {"vault", "s3.cn-north-1.amazonaws.com.cn"},
		{"vault", "s3-fips.us-east-2.amazonaws.com"}, {"vault", "bucket.vpce-1a-2b.s3.eu-west-1.vpce.amazonaws.com"},
	} {
		if err := send(c[0], c[1]); err != nil || host.Load() != c[0]+"."+c[1] {
			t.Errorf("%q: the request went to %q: %v", c, host.Load(), err)
		}
	}
	// These URLs cannot be taken literally, but worked in release 0.5.
	for _, c := range [][3]string{
		{"oregon", "s3.eu-west-1.amazonaws.com", "s3.dualstack.us-west-2.amazonaws.com"},
		{"oregon", "s3.eu-west-1.amazonaws.com&region=us-west-2", "s3.dualstack.us-west-2.amazonaws.com"},
		{"oregon", "s3-accelerate.amazonaws.com", "s3.dualstack.us-west-2.amazonaws.com"},
		{"my.vault", "s3-eu-west-1.amazonaws.com", "s3.eu-west-1.amazonaws.com"},
	} {
		if err := send(c[0], c[1]); err != nil || host.Load() != c[0]+"."+c[2] {
			t.Errorf("%q: the request went to %q: %v", c, host.Load(), err)
		}
	}
}

func TestAddressing(t *testing.T) {
	var target atomic.Value
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		target.Store(r.Host + r.URL.Path)
		w.WriteHeader(http.StatusNoContent)
	}))
	defer server.Close()
	_, o := startFakeS3(t, nil)
	o.dial = dialOnly(server)
	for params, want := range map[string]string{
		"store.example":                              "store.example/vault/a",
		"store.example:9000&addressing=virtual":      "vault.store.example:9000/a",
		"s3.eu-west-1.amazonaws.com&addressing=path": "s3.eu-west-1.amazonaws.com/vault/a",
	} {
		s := mustOpen(t, "s3://vault?region=eu-west-1&endpoint=http://"+params, o)
		s.transport.Proxy = nil
		if err := s.Delete(t.Context(), "a"); err != nil || target.Load() != want {
			t.Errorf("%s: the request went to %q, want %q: %v", params, target.Load(), want, err)
		}
		s.CloseIdle()
	}
	for address, want := range map[string]string{
		"s3://vault?endpoint=http://127.0.0.1:1&addressing=virtual": "host name",
		"s3://vault--usw2-az1--x-s3?endpoint=http://127.0.0.1:1":    "S3 Express",
	} {
		if _, err := Open(address, o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error about %q", address, err, want)
		}
	}
}

// dialOnly makes every name lead to a loopback server, without a DNS lookup.
func dialOnly(server *httptest.Server) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}
}

func TestColdObjectIsNotDenied(t *testing.T) {
	address, o := startFakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
		return respondWithS3Error(w, r, http.StatusForbidden, "InvalidObjectState")
	})
	if _, err := mustOpen(t, address, o).Read(t.Context(), "a", 0, 1); !errors.Is(err, ErrCold) || errors.Is(err, ErrDenied) {
		t.Errorf("got %v, want only ErrCold", err)
	}
}
