package others

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"

	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeData holds the data of a fake database server.
type fakeData struct {
	sync.Map
}

func (s *fakeData) get(key string) string {
	value, _ := s.Load(key)
	text, _ := value.(string)
	return text
}

// startTCPServer starts a loopback server that calls serve for each connection, and returns its address.
func startTCPServer(t *testing.T, serve func(*bufio.Reader, io.Writer)) (addr string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			serving.Go(func() {
				defer func() { _ = c.Close() }()
				serve(bufio.NewReader(c), c)
			})
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		serving.Wait()
	})
	return l.Addr().String()
}

// startFakeRedis starts a fake Redis server that supports the commands used by this package.
func startFakeRedis(t *testing.T) []string {
	stored := new(fakeData)
	return []string{startTCPServer(t, func(r *bufio.Reader, w io.Writer) {
		for {
			var parts, size int
			if _, err := fmt.Fscanf(r, "*%d\r\n", &parts); err != nil {
				return
			}
			words := make([]string, parts)
			for i := range words {
				_, _ = fmt.Fscanf(r, "$%d\r\n", &size)
				word := make([]byte, size+2)
				_, _ = io.ReadFull(r, word)
				words[i] = string(word[:size])
			}
			switch value := ""; words[0] {
			case "SET":
				stored.Store(words[1], words[2])
				_, _ = io.WriteString(w, "+OK\r\n")
			case "WAIT":
				_, _ = io.WriteString(w, ":1\r\n")
			case "GET":
				if value = stored.get(words[1]); value == "" {
					_, _ = io.WriteString(w, "$-1\r\n")
					continue
				}
				_, _ = fmt.Fprintf(w, "$%d\r\n%s\r\n", len(value), value)
			}
		}
	})}
}

// startFakeNATS starts a fake NATS server that supports the requests used by this package.
func startFakeNATS(t *testing.T) []string {
	stored := new(fakeData)
	return []string{startTCPServer(t, func(r *bufio.Reader, w io.Writer) {
		_, _ = io.WriteString(w, "INFO {}\r\nPING\r\n")
		for {
			line, err := r.ReadString('\n')
			if err != nil {
				return
			}
			var subject, inbox string
			var size int
			if _, err := fmt.Sscanf(line, "PUB %s %s %d", &subject, &inbox, &size); err != nil {
				continue
			}
			payload := make([]byte, size+2)
			_, _ = io.ReadFull(r, payload)
			if key, read := strings.CutPrefix(subject, "$JS.API.DIRECT.GET.KV_bench."); read {
				headers, value := "NATS/1.0\r\n\r\n", stored.get(key)
				_, _ = fmt.Fprintf(w, "HMSG %s 1 %d %d\r\n%s%s\r\n", inbox, len(headers), len(headers)+len(value), headers, value)
				continue
			}
			stored.Store(subject, string(payload[:size]))
			_, _ = fmt.Fprintf(w, "MSG %s 1 2\r\n{}\r\n", inbox)
		}
	})}
}

// startFakeEtcd starts a fake etcd server that supports the methods used by this package.
func startFakeEtcd(t *testing.T) []string {
	stored := new(fakeData)
	method := func(name string, answer func(request []byte) []byte) grpc.MethodDesc {
		return grpc.MethodDesc{MethodName: name, Handler: func(_ any, _ context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
			var request []byte
			err := decode(&request)
			return answer(request), err
		}}
	}
	bytesField := func(number protowire.Number, value []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag([]byte{0x18, 1}, number, protowire.BytesType), value) // preceded by a field 3 that the parser must skip
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(grpc.ForceServerCodecV2(rawCodec{}))
	server.RegisterService(&grpc.ServiceDesc{ServiceName: "etcdserverpb.KV", HandlerType: (*any)(nil), Methods: []grpc.MethodDesc{
		method("Put", func(r []byte) []byte {
			stored.Store(string(protoBytesField(r, 1)), string(protoBytesField(r, 2)))
			return nil
		}),
		method("Txn", func(r []byte) []byte {
			compare, put := protoBytesField(r, 1), protoBytesField(protoBytesField(r, 2), 2)
			if stored.get(string(protoBytesField(compare, 3))) == "" {
				return []byte{10, 0} // an empty header; succeeded is false
			}
			stored.Store(string(protoBytesField(put, 1)), string(protoBytesField(put, 2)))
			return []byte{10, 2, 8, 1, 16, 1}
		}),
		method("Range", func(r []byte) []byte {
			if value := stored.get(string(protoBytesField(r, 1))); value != "" {
				return bytesField(2, bytesField(5, []byte(value)))
			}
			return bytesField(1, nil)
		}),
	}}, nil)
	done := make(chan error, 1)
	go func() { done <- server.Serve(l) }()
	t.Cleanup(func() {
		server.Stop()
		<-done
	})
	return []string{l.Addr().String()}
}

func TestStoresReadBackWrites(t *testing.T) {
	for name, c := range map[string]struct {
		start func(*testing.T) []string
		open  func(context.Context, []string, int) (*Store, error)
	}{"redis": {startFakeRedis, OpenRedis}, "nats": {startFakeNATS, OpenNATS}, "etcd": {startFakeEtcd, OpenEtcd}} {
		t.Run(name, func(t *testing.T) {
			const callers = 4
			s, err := c.open(t.Context(), c.start(t), callers)
			if err != nil {
				t.Fatal(err)
			}
			var calling sync.WaitGroup
			for caller := range callers {
				calling.Go(func() {
					for i := range 50 {
						key, want := fmt.Appendf(nil, "%d-%d", caller, i), bytes.Repeat([]byte("x"), 1+100*i)
						if got, err := s.Get(t.Context(), caller, key); err != nil || len(got) != 0 {
							t.Errorf("before the write: %q, %v", got, err)
						}
						if err := s.Put(t.Context(), caller, key, want); err != nil {
							t.Error(err)
						}
						if got, err := s.Get(t.Context(), caller, key); err != nil || !bytes.Equal(got, want) {
							t.Errorf("%d bytes, %v, want %d", len(got), err, len(want))
						}
					}
				})
			}
			calling.Wait()
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestEtcdTxnRequiresExistingKey(t *testing.T) {
	addrs := startFakeEtcd(t)
	plain, err := OpenEtcd(t.Context(), addrs, 1)
	if err != nil {
		t.Fatal(err)
	}
	s, err := OpenEtcdTxn(t.Context(), addrs, 1)
	if err != nil {
		t.Fatal(err)
	}
	key := []byte("k")
	if err := s.Put(t.Context(), 0, key, []byte("x")); err == nil {
		t.Error("a conditional put of a missing key succeeded")
	}
	err = errors.Join(plain.Put(t.Context(), 0, key, []byte("old")), s.Put(t.Context(), 0, key, []byte("new")))
	if got, getErr := s.Get(t.Context(), 0, key); err != nil || getErr != nil || string(got) != "new" {
		t.Errorf("%q, %v, %v", got, err, getErr)
	}
	if err := errors.Join(s.Close(), plain.Close()); err != nil {
		t.Error(err)
	}
}

func TestErrorResponses(t *testing.T) {
	for answer, refused := range map[string]bool{`{"stream":"KV_bench","seq":1}`: false, `{"error":{"code":503}}`: true, "": true} {
		if err := jetStreamError([]byte(answer), nil); (err != nil) != refused {
			t.Errorf("%q: %v", answer, err)
		}
	}
	addr := startTCPServer(t, func(_ *bufio.Reader, w io.Writer) { _, _ = io.WriteString(w, "-ERR no\r\n:0\r\n") })
	s, err := OpenRedis(t.Context(), []string{addr}, 1)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Put(t.Context(), 0, nil, nil); err == nil || !strings.Contains(err.Error(), "ERR no") {
		t.Error(err)
	}
	_ = s.Close() // the other end has hung up
}

func TestRedisPipelineRequiresReplicas(t *testing.T) {
	p, err := DialRedisPipeline(t.Context(), startFakeRedis(t)[0]) // this server reports one replica
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = p.Close() }()
	rows := [][]byte{[]byte("a"), []byte("b"), []byte("c")}
	if err := p.Put(rows, rows, 1); err != nil {
		t.Fatal(err)
	}
	if err := p.Put(rows, rows, 2); err == nil {
		t.Error("Put succeeded with one of two replicas")
	}
}
