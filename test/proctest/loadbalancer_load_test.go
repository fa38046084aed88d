//go:build unix

package proctest

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// proxyLoad writes, reads, increments and watches through one proxy. Any error fails the test.
type proxyLoad struct {
	t      *testing.T
	bucket string
	proxy  string // the proxy's URL

	writers          sync.WaitGroup
	stopping         atomic.Bool
	increments       atomic.Int64
	streams          atomic.Int64 // how often the watch has connected
	written, watched sync.Map     // sets of partition keys
}

// proxyClient reuses no connections, because net/http would silently retry requests on them.
var proxyClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

// do sends a request and returns the response body. If session is not nil, do sends and updates it.
func (l *proxyLoad) do(method, target, body string, session *string) string {
	request, err := http.NewRequest(method, target, strings.NewReader(body))
	if err != nil {
		panic(err)
	}
	if session != nil {
		request.Header.Set("Starling-Session", *session)
	}
	response, err := proxyClient.Do(request)
	if err != nil {
		l.t.Error(err)
		return ""
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode >= 300 {
		l.t.Errorf("%s %s: status %d, %v: %.500s", method, target, response.StatusCode, err, text)
	}
	if session != nil {
		*session = response.Header.Get("Starling-Session")
	}
	return string(text)
}

func (l *proxyLoad) bucketURL() string { return l.proxy + "/v1/buckets/" + l.bucket }

func (l *proxyLoad) counterPath() string { return "/v1/buckets/" + l.bucket + "-counts/counters/hits" }

func (l *proxyLoad) setUp() {
	l.do("PUT", l.bucketURL(), "", nil)
	l.do("PUT", l.bucketURL()+"-counts", `{"conflict":"counter"}`, nil)
	l.do("PUT", l.bucketURL()+"/items/large", strings.Repeat("x", 2<<20), nil)
}

// incrementThrough sends requests that a proxy must neither fail nor repeat.
func (l *proxyLoad) incrementThrough(proxy string) {
	for range 3 { // one for each node
		l.do("POST", proxy+l.counterPath(), "", nil)
		l.increments.Add(1)
	}
}

func (l *proxyLoad) start(c *Cluster) {
	var watcher sync.WaitGroup
	l.t.Cleanup(watcher.Wait)
	l.t.Cleanup(l.stopWriters)
	watcher.Go(func() {
		ctx := l.t.Context()
		for lastID := ""; ctx.Err() == nil; {
			if err := l.watch(ctx, &lastID); err != nil && ctx.Err() == nil {
				l.t.Errorf("watch through %s: %v", l.bucket, err)
				return
			}
		}
	})
	c.Within(WaitTimeout, "the watch starts", func() bool { return l.streams.Load() > 0 })
	for writer := range 3 {
		l.writers.Go(func() { l.write(writer) })
	}
}

// write runs one long session that includes a hot item, which makes for the largest headers.
func (l *proxyLoad) write(writer int) {
	session := "new"
	for i := 0; !l.stopping.Load() && !l.t.Failed(); i++ {
		key := fmt.Sprintf("%d/%d", writer, i)
		item := l.bucketURL() + "/items/" + url.PathEscape(key)
		l.do("PUT", item, key, &session)
		l.written.Store(key, nil)
		if got := l.do("GET", item+"?r=one", "", &session); got != key {
			l.t.Errorf("%s has the value %q", item, got)
		}
		l.do("PUT", fmt.Sprint(l.bucketURL(), "/items/hot", writer), key, &session)
		l.incrementThrough(l.proxy)
		time.Sleep(10 * time.Millisecond) // paces the load
	}
}

// watch reads one event stream to its end, and updates lastID as an EventSource does.
func (l *proxyLoad) watch(ctx context.Context, lastID *string) error {
	request, err := http.NewRequestWithContext(ctx, "GET", l.bucketURL()+"/watch", nil)
	if err != nil {
		return err
	}
	request.Header.Set("Last-Event-ID", *lastID)
	response, err := proxyClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("status %d", response.StatusCode)
	}
	l.streams.Add(1)
	lines := bufio.NewScanner(response.Body)
	lines.Buffer(nil, 8<<20)
	for lines.Scan() {
		switch field, value, _ := strings.Cut(lines.Text(), ": "); field {
		case "id":
			*lastID = value
		case "data":
			var event struct {
				Key string `json:"partition_key"`
			}
			if err := json.Unmarshal([]byte(value), &event); err != nil {
				return err
			}
			l.watched.Store(event.Key, nil)
		}
	}
	return lines.Err()
}

func (l *proxyLoad) awaitProgress(c *Cluster) {
	goal := l.increments.Load() + 30
	c.Within(WaitTimeout, "the load continues", func() bool { return l.increments.Load() >= goal || l.t.Failed() })
	if l.t.Failed() {
		l.t.FailNow()
	}
}

func (l *proxyLoad) stopWriters() {
	l.stopping.Store(true)
	l.writers.Wait()
}

func (l *proxyLoad) check(c *Cluster) {
	for key := range l.written.Range {
		c.Within(WaitTimeout, fmt.Sprintf("the watch through %s delivers %s", l.bucket, key), func() bool {
			_, ok := l.watched.Load(key)
			return ok
		})
	}
	var counter struct{ Value int64 }
	body := l.do("GET", l.proxy+l.counterPath()+"?r=all", "", nil)
	if err := json.Unmarshal([]byte(body), &counter); err != nil || counter.Value != l.increments.Load() {
		l.t.Errorf("%s: the counter is %s after %d increments", l.bucket, body, l.increments.Load())
	}
	if l.streams.Load() < 2 {
		l.t.Errorf("%s: the watch was never resumed", l.bucket)
	}
	l.t.Logf("%s: %d increments, %d event streams", l.bucket, counter.Value, l.streams.Load())
}
