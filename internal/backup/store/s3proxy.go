package store

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
)

// sniffSize is how much of a response is examined to recognize an S3 document.
const sniffSize = 1024

// These patterns match the opening tags of S3 documents.
var (
	errorTagPattern         = regexp.MustCompile(`[<:]Code>`)
	listingTagPattern       = regexp.MustCompile(`[<:]List\w*Result`)
	listBucketResultPattern = regexp.MustCompile(`[<:]ListBucketResult`)
)

// responseCheckingTransport rejects responses that did not come from an S3 server, such as the
// error pages of a proxy. Without this check, minio-go would treat any 404 as a missing object, and
// any HTML page as an empty listing.
type responseCheckingTransport struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t responseCheckingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if isRangeIgnored(req, resp) {
		_ = resp.Body.Close() // the response is discarded
		return nil, classifiedError{errors.New("the store or a proxy ignored the Range header"), failurePermanent}
	}
	query := req.URL.Query()
	var want *regexp.Regexp
	switch {
	case resp.StatusCode == http.StatusNotFound && req.Method != http.MethodHead:
		// A 404 from S3 has an XML error body. A response to HEAD has no body to check, so
		// s3Backend.stat confirms that case with a GET.
		want = errorTagPattern
	case resp.StatusCode == http.StatusOK && (query.Has("list-type") || query.Has("versions")):
		want = listingTagPattern
	default:
		return resp, nil
	}
	start, err := peekBody(resp)
	switch {
	case err != nil:
	case !want.Match(start):
		err = classifiedError{fmt.Errorf("the response with HTTP status %d is not from an S3 server; "+
			"check the endpoint and any proxy", resp.StatusCode), failureMaybeTransient}
	case query.Has("versions") && listBucketResultPattern.Match(start):
		err = classifiedError{
			fmt.Errorf("the server does not list versions: %w", errors.ErrUnsupported), failurePermanent,
		}
	default:
		return resp, nil
	}
	_ = resp.Body.Close() // the response is discarded
	return nil, err
}

// isRangeIgnored reports whether a response holds the whole object although the request asked for a
// byte range that starts at a nonzero offset.
func isRangeIgnored(req *http.Request, resp *http.Response) bool {
	wanted := req.Header.Get("Range")
	return wanted != "" && !strings.HasPrefix(wanted, "bytes=0-") &&
		resp.StatusCode == http.StatusOK && resp.Header.Get("Content-Range") == ""
}

// peekBody returns the start of a response's body without consuming it.
func peekBody(resp *http.Response) ([]byte, error) {
	buffered := bufio.NewReader(resp.Body)
	resp.Body = struct {
		io.Reader
		io.Closer
	}{buffered, resp.Body}
	start, err := buffered.Peek(sniffSize)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return start, err
}
