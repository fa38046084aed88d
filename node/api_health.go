package node

import "net/http"

// HealthProblem returns why the health check of the API port fails, or "" if it passes. If connected is
// set, the node must also reach a majority of the members. It does not block.
func (b *APIBackend) HealthProblem(connected bool) string {
	switch {
	case b.NotReady() != "" || b.IsStopping():
		return "the node is not ready"
	case connected && !b.ReachesMajority():
		return "the node cannot reach a majority of the cluster's members"
	}
	return ""
}

// CloseIfUnhealthy makes a response the last one on its connection if status is a server error and the
// node fails its health check. Handlers must call it before they send the headers, with the status of a
// failed request and with that of each failed item of a batch.
//
// A TCP load balancer steers only new connections, and AWS SDKs keep a connection until the server closes
// it, so their retries would otherwise return to this node. Closing idle connections too would empty the SDKs'
// pools sooner. But it would break requests that are being sent, whose outcome would be unknown, and all clients
// would reconnect whenever overload makes the peers look down for a moment.
func (b *APIBackend) CloseIfUnhealthy(w http.ResponseWriter, status int) {
	// A healthy node keeps the connection: the balancer could choose it again, and if its errors come from
	// overload, new handshakes would add to the load.
	if status >= http.StatusInternalServerError && b.HealthProblem(true) != "" {
		w.Header().Set("Connection", "close") // the API port offers only HTTP/1.1
	}
}
