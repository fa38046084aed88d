package store

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
)

func TestOtherS3ClientsKeepTheirBackoff(t *testing.T) {
	if got, want := minio.DefaultRetryUnit, 200*time.Millisecond; got != want {
		t.Errorf("minio.DefaultRetryUnit = %v, want the library's default of %v", got, want)
	}
}

func TestTransientFailuresKeepTheirCauseAndAddNoDelay(t *testing.T) {
	respond := func(status int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(status)
			_, _ = io.WriteString(w, body)
		}
	}
	for want, serve := range map[string]http.HandlerFunc{
		"connection refused":           nil,
		"closed the connection":        func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"times: too fast":              respond(503, "<Error><Code>SlowDown</Code><Message>too fast</Message></Error>"),
		"429 Too Many Requests":        respond(429, ""),
		"504 Gateway Timeout: no host": respond(504, "no host\n"),
		"not from an S3 server":        respond(404, "<html></html>"),
	} {
		t.Run(want, func(t *testing.T) {
			withFakeClock(t, serve, func(t *testing.T, s *Store) {
				start := time.Now()
				if err := readMegabyte(WithFailFast(t.Context()), s); err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("got the error %v", err)
				}
				if took, budget := time.Since(start), defaultRetryPolicy.shortRetryBudget; took != budget {
					t.Errorf("failed after %v, want %v", took, budget)
				}
			})
		})
	}
}
