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
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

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

// grpcSenders use generated clients, with one connection per node.
func (c *cluster) grpcSenders(b *testing.B, user loadUser, writes bool) func(int) sender {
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
	ctx := metadata.AppendToOutgoingContext(b.Context(), "authorization", user.authorization)
	value := []byte(benchItem(0))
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
