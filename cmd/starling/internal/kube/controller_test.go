package kube

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// statusUnreachable is the probe status of a node that the Controller cannot reach.
const statusUnreachable = 0

type fakePod struct {
	revision    string // old or new
	ready       string // the status of the Ready condition
	probeStatus int
}

// fakeHelmRelease is an http.RoundTripper that fakes the Kubernetes API server and the nodes of a
// Helm release named "s". It injects faults that tests with a real control plane cannot.
type fakeHelmRelease struct {
	pods        []fakePod
	otherSets   string // JSON of further StatefulSets, each preceded by a comma
	failedCheck string // a parameter of /readyz that fails on the pods of the new revision
	denySecrets atomic.Bool
	podRequests []string // the requests that delete or evict pods
}

func (f *fakeHelmRelease) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	_, resource, _ := strings.Cut(r.URL.Path, "/namespaces/test/")
	switch {
	case r.URL.Path == "/readyz":
		ordinal, _ := strconv.Atoi(r.URL.Port())
		if w.Code = f.pods[ordinal].probeStatus; w.Code == statusUnreachable {
			return nil, errors.New("no route to host")
		}
		if f.pods[ordinal].revision == "new" && r.URL.Query().Has(f.failedCheck) {
			w.Code = http.StatusServiceUnavailable
		}
	case resource == "statefulsets":
		fmt.Fprintf(w, `{"items": [{"metadata": {"name": "s"}, "status": {"updateRevision": "new"},
			"spec": {"replicas": %d, "serviceName": "s-nodes", "updateStrategy": {"type": "OnDelete"}}}%s]}`,
			len(f.pods), f.otherSets)
	case resource == "jobs":
		fmt.Fprint(w, `{"items": []}`)
	case resource == "pods":
		var items []string
		for i, p := range f.pods {
			items = append(items, fmt.Sprintf(`{
				"metadata": {"name": "s-%d", "labels": {"controller-revision-hash": %q}},
				"status": {"podIP": "127.0.0.1", "conditions": [{"type": "Ready", "status": %q}],
					"containerStatuses": [{"name": "starling", "started": true}]},
				"spec": {"containers": [{"name": "starling", "ports": [{"name": "http", "containerPort": %[1]d}],
					"readinessProbe": {"httpGet": {"scheme": "HTTP"}}}]}}`, i, p.revision, p.ready))
		}
		fmt.Fprintf(w, `{"items": [%s]}`, strings.Join(items, ","))
	case strings.HasPrefix(resource, "pods/"):
		f.podRequests = append(f.podRequests, r.Method+" "+resource)
	case f.denySecrets.Load():
		w.Code = http.StatusForbidden
	case r.Method == http.MethodGet:
		w.Code = http.StatusNotFound
	}
	return w.Result(), nil
}

func (f *fakeHelmRelease) controller(certificates *CertificateOptions) *Controller {
	api := &Client{http: &http.Client{Transport: f}, serverURL: "https://api", namespace: "test", tokenFile: os.DevNull}
	c := NewController(api,
		ControllerOptions{HelmRelease: "s", Certificates: certificates, Log: slog.New(slog.DiscardHandler)})
	c.prober = api.http
	return c
}

func TestRolloutProbes(t *testing.T) {
	healthy, isolated := fakePod{"old", "True", 200}, fakePod{"old", "True", 503}
	for _, c := range []struct {
		name            string
		pods            []fakePod
		change, pending string
	}{
		{"new pod is connected", []fakePod{healthy, {"new", "True", 200}}, "POST pods/s-0/eviction", "replacing"},
		{"new pod is isolated", []fakePod{healthy, {"new", "True", 503}}, "", "status 503"},
		{"new pod does not answer", []fakePod{healthy, {"new", "True", statusUnreachable}}, "", "no route to host"},
		{"proxy rejects the probe", []fakePod{healthy, {"new", "True", 403}}, "", "status 403"},
		{
			"old pod does not answer", []fakePod{{"old", "True", statusUnreachable}, healthy},
			"POST pods/s-0/eviction", "s-0",
		},
		{"unready pod does not serve", []fakePod{isolated, {"old", "False", 503}}, "DELETE pods/s-1", "replacing"},
		{"unready pod may serve", []fakePod{isolated, {"old", "False", statusUnreachable}}, "", "pod s-1, pod s-0"},
		{"two old pods are isolated", []fakePod{isolated, isolated}, "", "Stalled rollouts"},
	} {
		f := &fakeHelmRelease{pods: slices.Concat(c.pods, []fakePod{{"new", "True", 200}})}
		pending, err := f.controller(nil).reconcilePods(t.Context())
		if err != nil || strings.Join(f.podRequests, ",") != c.change || !strings.Contains(pending, c.pending) {
			t.Errorf("%s: got %q, %q, error %v; want %q, %q", c.name, f.podRequests, pending, err, c.change, c.pending)
		}
	}
}

// Kubernetes can consider a pod ready although its node lacks data.
func TestRolloutRechecksData(t *testing.T) {
	for _, check := range []string{"settled", "complete"} {
		f := &fakeHelmRelease{pods: []fakePod{{"old", "True", 200}, {"new", "True", 200}}, failedCheck: check}
		pending, err := f.controller(nil).reconcilePods(t.Context())
		if len(f.podRequests) > 0 {
			t.Errorf("s-1 is not %s, but the controller sent %q", check, f.podRequests)
		}
		if !strings.Contains(pending, "waiting for pod s-1") {
			t.Errorf("s-1 is not %s: got %q, error %v; want a wait", check, pending, err)
		}
	}
}

// TestOtherApplicationIsIgnored checks that a StatefulSet that only shares the release's name label
// neither holds up a rollout nor counts as a zone that an upgrade removes.
func TestOtherApplicationIsIgnored(t *testing.T) {
	f := &fakeHelmRelease{
		pods: []fakePod{{"new", "True", 200}},
		otherSets: `, {"metadata": {"name": "cache"},
			"spec": {"replicas": 2, "serviceName": "cache", "updateStrategy": {"type": "RollingUpdate"}}}`,
	}
	c := f.controller(nil)
	if pending, err := c.reconcilePods(t.Context()); pending != "" || err != nil {
		t.Errorf("the rollout is not complete: %q, %v", pending, err)
	}
	if sizes, err := PrepareUpgrade(t.Context(), c.api, "s", []string{"s"}, 1); sizes != nil || err != nil {
		t.Errorf("an upgrade with the same size scales down to %v, %v", sizes, err)
	}
}

func TestCertificateErrorFailsReadiness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeHelmRelease{pods: []fakePod{{"new", "True", 200}}}
		c := f.controller(&CertificateOptions{Cluster: "shop"})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go c.Run(ctx)
		for _, deny := range []bool{false, true, false} {
			f.denySecrets.Store(deny)
			time.Sleep(2 * certCheckInterval)
			w := httptest.NewRecorder()
			c.ServeHTTP(w, nil)
			if (w.Code != http.StatusOK) != deny || strings.Contains(w.Body.String(), "secrets/s-ca") != deny {
				t.Errorf("access to Secrets denied: %t; the probe returned %d %q", deny, w.Code, w.Body)
			}
		}
	})
}
