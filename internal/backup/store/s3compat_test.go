package store

import (
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// Amazon S3 rejects a locked upload without a checksum, and other stores reject the x-amz-checksum
// headers.
func TestUploadsCarryContentMD5(t *testing.T) {
	for _, size := range []int{10, maxBufferedBytes + 1} {
		object := randomObject(size)
		sum := md5.Sum([]byte(object))
		address, o := startFakeS3(t, func(_ http.ResponseWriter, r *http.Request) bool {
			if r.Method != http.MethodPut {
				return false
			}
			hasSum := r.Header.Get("Content-Md5") == base64.StdEncoding.EncodeToString(sum[:])
			if !hasSum || strings.Contains(strings.ToLower(fmt.Sprint(r.Header)), "checksum") {
				t.Errorf("an upload of %d bytes has the headers %v", size, r.Header)
			}
			return false
		})
		o.ObjectLockDuration = time.Hour
		s := mustOpen(t, address, o)
		reopen := func() (io.Reader, error) { return strings.NewReader(object), nil }
		mustSucceed(t, s.Create(t.Context(), "a", ReopenableReader{Reader: strings.NewReader(object), Reopen: reopen}, int64(size)))
		mustSucceed(t, s.Replace(t.Context(), "a", strings.NewReader(object), int64(size)))
	}
}

func TestStoreThatRejectsContentMD5(t *testing.T) {
	var required atomic.Bool
	var rejections atomic.Int32
	address, o := startFakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodPut || required.Load() == (r.Header.Get("Content-Md5") != "") {
			return false
		}
		rejections.Add(1)
		http.Error(w, "<Error><Code>InvalidRequest</Code><Message>Header Content-MD5</Message></Error>", http.StatusBadRequest)
		return true
	})
	o.retry = longTimeoutPolicy
	s := mustOpen(t, address, o)
	mustCreate(t, s, "a", "a")
	mustCreate(t, s, "b", "b")
	required.Store(true)
	mustCreate(t, s, "c", "c")
	mustCreate(t, s, "d", "d")
	if got := rejections.Load(); got != 2 {
		t.Errorf("%d rejections, want 2", got)
	}
}

func TestRegionRedirect(t *testing.T) {
	for code, status := range map[string]int{
		"PermanentRedirect": 301, "TemporaryRedirect": 307, "AuthorizationHeaderMalformed": 400, "AccessDenied": 403,
	} {
		t.Run(code, func(t *testing.T) {
			var redirects atomic.Int32
			address, o := startFakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
				if r.URL.Query().Has("location") {
					return respondWithS3Error(w, r, http.StatusForbidden, "AccessDenied")
				}
				if strings.Contains(r.Header.Get("Authorization"), "/eu-west-1/") {
					return false
				}
				redirects.Add(1)
				w.Header().Set("X-Amz-Bucket-Region", "eu-west-1")
				return respondWithS3Error(w, r, status, code)
			})
			for _, address := range []string{strings.TrimSuffix(address, "&region=us-east-1"), address} {
				s := mustOpen(t, address, o)
				mustCreate(t, s, "a", "a")
				mustRead(t, s, "a", 0, 1)
				mustRead(t, mustOpen(t, address, o), "a", 0, 1)
				listNames(t, mustOpen(t, address, o), "", "")
				mustSucceed(t, mustOpen(t, address, o).Delete(t.Context(), "a"))
				if got := redirects.Swap(0); got != 4 {
					t.Errorf("%d redirects, want one for each of 4 stores", got)
				}
			}
		})
	}
}

func TestRegionRedirectLoopEnds(t *testing.T) {
	var requests atomic.Int32
	address, o := startFakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
		w.Header().Set("X-Amz-Bucket-Region", fmt.Sprint("region-", requests.Add(1)))
		return respondWithS3Error(w, r, http.StatusMovedPermanently, "PermanentRedirect")
	})
	if err := mustOpen(t, address, o).Delete(t.Context(), "a"); err == nil || requests.Load() != 2 {
		t.Errorf("got %v after %d requests", err, requests.Load())
	}
}

func TestDeleteAnsweredWithNotFound(t *testing.T) {
	for code, want := range map[string]error{"NoSuchKey": nil, "NoSuchBucket": ErrNotFound} {
		address, o := startFakeS3(t, func(w http.ResponseWriter, r *http.Request) bool {
			return respondWithS3Error(w, r, http.StatusNotFound, code)
		})
		if err := mustOpen(t, address, o).Delete(t.Context(), "a"); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", code, err, want)
		}
	}
}
