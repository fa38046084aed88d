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
)

func TestUploadsCarryEncryptionAndStorageClass(t *testing.T) {
	const arn = "arn:aws:kms:eu-west-1:111122223333:key/1234"
	for params, want := range map[string][3]string{
		"&sse=AES256":                             {"AES256"},
		"&sse=aws:kms&storage-class=STANDARD_IA":  {"aws:kms", "", "STANDARD_IA"},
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
		"storage-class=DEEP_ARCHIVE", "storage-class=glacier",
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
	// Every name leads to the loopback server, without a DNS lookup.
	o.dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}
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
		{"vault", "s3.eu-west-1.amazonaws.com&region=eu-west-1&region=eu-west-1&;", "s3.eu-west-1.amazonaws.com"},
	} {
		if err := send(c[0], c[1]); err != nil || host.Load() != c[0]+"."+c[2] {
			t.Errorf("%q: the request went to %q: %v", c, host.Load(), err)
		}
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
