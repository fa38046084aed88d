//go:build linux

package dynamodb

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

const senderTimeout = 10 * time.Second

// sender reads or writes item i. It makes one request at a time.
type sender func(i int) error

type loadUser struct {
	key           accessKey
	authorization string
}

func (c *cluster) newLoadUser(b *testing.B, name string, grants ...string) loadUser {
	if c.certs == "" {
		return loadUser{key: dummyKey}
	}
	return loadUser{c.newUser(b, name, grants...), "Bearer " + strings.TrimSpace(c.cli(b, "user token", name))}
}

func (c *cluster) dynamoDBSenders(b *testing.B, user loadUser, writes bool) func(int) sender {
	return c.replaySenders(b, func(i int) *http.Request {
		if writes {
			return c.newRequest(b, 0, user.key, time.Now(), "PutItem", `{"TableName":"counters","Item":`+benchItem(i)+`}`)
		}
		return c.newRequest(b, 0, user.key, time.Now(), "GetItem",
			`{"TableName":"counters","Key":{"pk":{"S":"`+benchKey(i)+`"}}}`)
	})
}

func (c *cluster) httpSenders(b *testing.B, user loadUser, writes bool) func(int) sender {
	return c.replaySenders(b, func(i int) *http.Request {
		method, body := http.MethodGet, ""
		if writes {
			method, body = http.MethodPut, benchItem(i)
		}
		r, err := http.NewRequest(method, c.endpoints[0].String()+"/v1/buckets/native/items/"+benchKey(i), strings.NewReader(body))
		must(b, err)
		r.Header.Set("Authorization", user.authorization)
		return r
	})
}

// replaySenders encodes the requests in advance, so that one CPU can overload the nodes. Each sender has its
// own connection.
func (c *cluster) replaySenders(b *testing.B, newRequest func(i int) *http.Request) func(int) sender {
	encoded := make([]bytes.Buffer, cpuBenchKeys)
	for i := range encoded {
		must(b, newRequest(i).Write(&encoded[i]))
	}
	return func(id int) sender {
		conn := &replayConn{addr: c.endpoints[id%len(c.endpoints)].Host, tlsConfig: c.tlsConfig()}
		b.Cleanup(conn.close)
		return func(i int) error { return conn.roundTrip(encoded[i%len(encoded)].Bytes()) }
	}
}

// tlsConfig returns nil if the cluster does not use TLS.
func (c *cluster) tlsConfig() *tls.Config {
	if c.certs == "" {
		return nil
	}
	return &tls.Config{RootCAs: c.transport.TLSClientConfig.RootCAs, ServerName: c.endpoints[0].Hostname()}
}

// replayConn is an HTTP/1.1 connection that reconnects when necessary.
type replayConn struct {
	addr      string
	tlsConfig *tls.Config
	conn      net.Conn
	in        *bufio.Reader
}

func (c *replayConn) close() {
	if c.conn != nil {
		_ = c.conn.Close()
		c.conn = nil
	}
}

func (c *replayConn) roundTrip(request []byte) (err error) {
	if c.conn == nil {
		if c.conn, err = net.DialTimeout("tcp", c.addr, senderTimeout); err != nil {
			return err
		}
		if c.tlsConfig != nil {
			c.conn = tls.Client(c.conn, c.tlsConfig)
		}
		c.in = bufio.NewReader(c.conn)
	}
	// If these fail, so does the read.
	_ = c.conn.SetDeadline(time.Now().Add(senderTimeout))
	_, _ = c.conn.Write(request)
	response, err := http.ReadResponse(c.in, nil)
	if err == nil {
		_, err = io.Copy(io.Discard, response.Body)
	}
	if err != nil || response.Close {
		c.close()
	}
	if err == nil && response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return err
}

// dialGRPC returns a generated client for each node, and the context for its calls.
func (c *cluster) dialGRPC(b *testing.B, user loadUser) (context.Context, []pb.KVClient) {
	security := insecure.NewCredentials()
	if config := c.tlsConfig(); config != nil {
		security = credentials.NewTLS(config)
	}
	var clients []pb.KVClient
	for _, n := range c.Servers {
		conn, err := grpc.NewClient(n.Client, grpc.WithTransportCredentials(security))
		must(b, err)
		b.Cleanup(func() { _ = conn.Close() })
		clients = append(clients, pb.NewKVClient(conn))
	}
	return metadata.AppendToOutgoingContext(b.Context(), "authorization", user.authorization), clients
}

func (c *cluster) grpcSenders(b *testing.B, user loadUser, writes bool) func(int) sender {
	return c.unarySenders(b, user, writes, []byte(benchItem(0)))
}

func (c *cluster) mediumSenders(b *testing.B, user loadUser, writes bool) func(int) sender {
	return c.unarySenders(b, user, writes, make([]byte, mediumValueBytes))
}

func (c *cluster) unarySenders(b *testing.B, user loadUser, writes bool, value []byte) func(int) sender {
	ctx, clients := c.dialGRPC(b, user)
	return func(id int) sender {
		return func(i int) (err error) {
			ctx, cancel := context.WithTimeout(ctx, senderTimeout)
			defer cancel()
			kv, key := clients[id%len(clients)], &pb.ItemKey{PartitionKey: []byte(benchKey(i))}
			if writes {
				_, err = kv.Put(ctx, &pb.PutRequest{Bucket: "native", Key: key, Value: value})
			} else {
				_, err = kv.Get(ctx, &pb.GetRequest{Bucket: "native", Key: key})
			}
			return err
		}
	}
}

// sessionSenders share one Session stream per node. Unlike the Go client, they do not throttle themselves.
func (c *cluster) sessionSenders(b *testing.B, user loadUser, writes bool) func(int) sender {
	ctx, clients := c.dialGRPC(b, user)
	sessions := mapSlice(clients, func(kv pb.KVClient) *loadSession { return openLoadSession(ctx, b, kv) })
	value := []byte(benchItem(0))
	return func(id int) sender {
		s, result := sessions[id%len(sessions)], make(chan error, 1)
		s.results.Store(uint64(id), result)
		return func(i int) error {
			key := &pb.ItemKey{PartitionKey: []byte(benchKey(i))}
			call := &pb.SessionRequest{Id: uint64(id), Body: &pb.SessionRequest_Get{Get: &pb.GetRequest{Bucket: "native", Key: key}}}
			if writes {
				call.Body = &pb.SessionRequest_Put{Put: &pb.PutRequest{Bucket: "native", Key: key, Value: value}}
			}
			s.sendLock <- struct{}{}
			_ = s.stream.Send(&pb.SessionRequests{Requests: []*pb.SessionRequest{call}}) // an error ends the stream
			<-s.sendLock
			select {
			case err := <-result:
				return err
			case <-s.stream.Context().Done():
				return s.stream.Context().Err()
			}
		}
	}
}

type loadSession struct {
	stream   pb.KV_SessionClient
	sendLock chan struct{}
	results  sync.Map // call ID to chan error
}

func openLoadSession(ctx context.Context, b *testing.B, kv pb.KVClient) *loadSession {
	stream, err := kv.Session(ctx)
	must(b, err)
	s := &loadSession{stream: stream, sendLock: make(chan struct{}, 1)}
	var wg sync.WaitGroup
	b.Cleanup(wg.Wait)
	wg.Go(func() {
		for frame, err := stream.Recv(); err == nil; frame, err = stream.Recv() {
			for _, reply := range frame.GetReplies() {
				result, _ := s.results.Load(reply.GetId())
				result.(chan error) <- status.ErrorProto(reply.GetError())
			}
		}
	})
	return s
}

// sdkSenders share an AWS SDK client with the default retries. Each sender has its own connection.
func (c *cluster) sdkSenders(b *testing.B, user loadUser, writes bool) func(int) sender {
	db := dynamodb.New(dynamodb.Options{
		Region: "us-east-1", Credentials: user.key, BaseEndpoint: new(c.endpoints[0].String()),
	})
	value := &types.AttributeValueMemberS{Value: strings.Repeat("v", 1000)}
	return func(id int) sender {
		conn := &http.Client{Transport: &http.Transport{TLSClientConfig: c.tlsConfig()}}
		b.Cleanup(conn.CloseIdleConnections)
		endpoint := c.endpoints[id%len(c.endpoints)].String()
		route := func(o *dynamodb.Options) { o.HTTPClient, o.BaseEndpoint = conn, &endpoint }
		return func(i int) (err error) {
			ctx, cancel := context.WithTimeout(b.Context(), senderTimeout)
			defer cancel()
			item := map[string]types.AttributeValue{"pk": &types.AttributeValueMemberS{Value: benchKey(i)}}
			if writes {
				item["v"] = value
				_, err = db.PutItem(ctx, &dynamodb.PutItemInput{TableName: new("counters"), Item: item}, route)
			} else {
				_, err = db.GetItem(ctx, &dynamodb.GetItemInput{TableName: new("counters"), Key: item}, route)
			}
			return err
		}
	}
}
