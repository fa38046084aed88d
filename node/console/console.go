// Package console implements the web console that each node serves on its HTTP port. The console
// shows the node's view of the cluster, the results of health checks, and suggested commands. It
// can browse items, stage and apply topology changes, and start or cancel tasks, but it cannot
// write or delete items.
//
// The console accesses the cluster only through the client API, as the logged-in user, so the usual
// permissions apply. Pages are rendered on the server. JavaScript adds automatic refresh and a few
// conveniences, but is not required.
package console

import (
	"context"
	"iter"
	"net/http"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/doctor"
)

// Cluster is the part of the client API that the console uses. *client.Client implements it.
type Cluster interface {
	Status(context.Context, ...client.CallOption) (*client.Status, error)
	Activity(context.Context, client.ActivityScope, ...client.CallOption) (*client.Activity, error)
	Top(context.Context, client.TopScope, ...client.CallOption) (*client.Top, error)
	SlowRequests(context.Context, ...client.CallOption) (*client.SlowRequests, error)
	Ring(context.Context, ...client.CallOption) (*client.Ring, error)
	DescribeRing(context.Context, ...client.CallOption) (*client.RingDescription, error)
	PlanChanges(context.Context, ...client.CallOption) (*client.RingPlan, error)
	Hints(context.Context, ...client.CallOption) (*client.Hints, error)
	ListBuckets(context.Context, ...client.CallOption) ([]client.Bucket, error)
	Tasks(context.Context, ...client.CallOption) (*client.Tasks, error)
	Task(ctx context.Context, id string, opts ...client.CallOption) (*client.Task, error)
	ForecastSelfHealing(context.Context, ...client.CallOption) (*client.HealingForecast, error)
	CheckArchive(context.Context, ...client.CallOption) (*client.Archive, error)
	ListDrills(ctx context.Context, cluster string, limit int, opts ...client.CallOption) ([]client.Drill, error)
	ListRights(context.Context, ...client.CallOption) ([]client.Grant, error)
	Get(ctx context.Context, bucket string, key client.Key, opts ...client.CallOption) (*client.Result, error)
	Query(ctx context.Context, bucket string, partition []byte, r client.Range,
		opts ...client.CallOption) iter.Seq2[client.Page, error]
	Scan(ctx context.Context, bucket string, s client.ScanOptions, opts ...client.CallOption) iter.Seq2[client.Page, error]
	History(ctx context.Context, bucket string, key client.Key, period client.HistoryOptions,
		opts ...client.CallOption) iter.Seq2[client.HistoryEvent, error]
	StageChanges(context.Context, client.Staging, ...client.CallOption) ([]client.RingChange, error)
	ApplyChanges(ctx context.Context, plan string, opts ...client.CallOption) (epoch uint64, task string, err error)
	AbortMove(context.Context, ...client.CallOption) (epoch uint64, err error)
	StartRepair(context.Context, client.RepairScope, ...client.CallOption) (*client.Task, error)
	CancelTask(ctx context.Context, id string, opts ...client.CallOption) (*client.Task, error)
	Login(ctx context.Context, user, password string, opts ...client.CallOption) (client.Token, error)
}

// Indexes is the part of client.Indexes that the console uses.
type Indexes interface {
	List(context.Context, ...client.CallOption) ([]client.Index, error)
	Query(ctx context.Context, name string, r client.IndexRange, opts ...client.CallOption) iter.Seq2[client.Page, error]
}

// SchemaFact is one line in the summary of a bucket's schema, as plain text.
type SchemaFact struct{ Name, Value string }

// Options holds the console's configuration and dependencies.
type Options struct {
	Cluster Cluster
	// Indexes returns the indexes of a bucket.
	Indexes func(bucket string) Indexes
	// DescribeSchema, if set, summarizes a bucket's schema, which is opaque to the console. It
	// returns nil if it does not know the format.
	DescribeSchema func(client.Bucket) []SchemaFact
	// KeyCodecs, if set, returns the codecs for the keys of a bucket, which its schema may define.
	KeyCodecs func(client.Bucket) (partition, sort KeyCodec)
	// BackupsEnabled, if set, reports whether continuous backup is on, so that items have a history.
	BackupsEnabled func() bool
	// IsEncrypted reports whether the connection of a request is encrypted.
	IsEncrypted func(context.Context) bool
	// User returns the authenticated user of a request, or "" if there is none.
	User func(context.Context) string
	// EnforcePermissions is true if the node enforces permissions. If it is false, the console
	// accepts changes only from loopback addresses.
	EnforcePermissions bool
	// Hosts lists the host names of the node's machine.
	Hosts []string
	// ClusterName is the cluster name, and Node is the name of the local node.
	ClusterName, Node string
	Now               func() time.Time // defaults to time.Now
	// Build is the version and commit of the local node, for the footer.
	Build string
}

// console holds the state that the HTTP handlers share.
type console struct {
	Options
	statusCache   cache[*client.Status]
	findingsCache cache[[]doctor.Finding] // results of the health checks
	eventsCache   cache[[]event]          // the events of the ring and of tasks
	// activityCaches holds the chart data for each selectable time range, keyed by chartRange.Name.
	activityCaches map[string]*cache[*client.Activity]
	// downloadSem is a semaphore that limits concurrent downloads. Each value stays in memory until
	// the browser, which may be slow, has received it.
	downloadSem chan struct{}
	// dataPageSem is a semaphore that limits the pages that read items.
	dataPageSem chan struct{}
}

// maxConcurrentDownloads is the maximum number of concurrent value downloads.
const maxConcurrentDownloads = 4

// New returns the console's handler, which should be mounted at the root path.
func New(o Options) http.Handler {
	if o.Now == nil {
		o.Now = time.Now
	}
	c := &console{
		Options: o, statusCache: newCache[*client.Status](), findingsCache: newCache[[]doctor.Finding](),
		eventsCache: newCache[[]event](), activityCaches: make(map[string]*cache[*client.Activity]),
		downloadSem: make(chan struct{}, maxConcurrentDownloads),
		dataPageSem: make(chan struct{}, maxConcurrentDataPages),
	}
	for _, r := range chartRanges {
		c.activityCaches[r.Name] = new(newCache[*client.Activity]())
	}
	mux := http.NewServeMux()
	for pattern, p := range map[string]pageLoader{
		"GET /{$}": c.loadOverviewPage, "GET /nodes": c.loadNodesPage, "GET /nodes/{name}": c.loadNodePage,
		"GET /ring": c.loadRingPage, "GET /events": c.loadEventsPage, "GET /conflicts": c.loadConflictsPage,
		"GET /buckets": c.loadBucketsPage, "GET /bucket": c.loadBucketPage,
		"GET /changes": c.loadChangesPage, "GET /tasks": c.loadTasksPage, "GET /tasks/{id}": c.loadTaskPage,
		"GET /backups": c.loadBackupsPage, "GET /top": c.loadTopPage, "GET /slow": c.loadSlowPage,
		"GET /access": c.loadAccessPage, "GET /": c.notFound,
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { c.servePage(w, r, p) })
	}
	for pattern, change := range map[string]formAction{
		"POST /changes/stage": c.stageChange, "POST /changes/withdraw": c.withdrawChanges, "POST /changes/apply": c.applyChanges,
		"POST /changes/abort": c.abortRebalance,
		"POST /tasks":         c.startRepair, "POST /tasks/{id}/cancel": c.cancelTask,
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { c.handleAction(w, r, change) })
	}
	c.addDataRoutes(mux)
	mux.HandleFunc("GET /number", c.serveStatusFingerprint)
	mux.HandleFunc("GET /login", c.loginPage)
	mux.HandleFunc("POST /login", c.login)
	mux.HandleFunc("POST /logout", c.logout)
	mux.Handle("GET /static/", staticHandler())
	return c.securityMiddleware(http.NewCrossOriginProtection().Handler(mux))
}

// addDataRoutes adds the routes that read items. They also accept POST; see maxLinkBytes.
func (c *console) addDataRoutes(mux *http.ServeMux) {
	for _, method := range []string{"GET ", "POST "} {
		for path, p := range map[string]pageLoader{
			"/items": c.loadItemsPage, "/partition": c.loadPartitionPage, "/index": c.loadIndexPage, "/key": c.loadKeyPage,
			"/history": c.loadHistoryPage,
		} {
			mux.HandleFunc(method+path, func(w http.ResponseWriter, r *http.Request) { c.servePage(w, r, c.dataPage(p)) })
		}
		mux.HandleFunc(method+"/value", c.serveValue)
	}
}
