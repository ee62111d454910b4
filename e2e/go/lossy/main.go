// Stands between SDKs and a server, and loses the first answer to a request: the server has done what was asked, the
// caller is told UNAVAILABLE, and its repetition gets through. A node that is killed does that to the few calls that
// it has in hand; here it happens to all but greetings, refusals and what brings tasks. Prints where it listens, and
// at the end of its input how many answers it has lost.
//
//	go run ./lossy 127.0.0.1:7233
//	go run ./lossy 127.0.0.1:7233 --tasks 0.1     and a tenth of the answers that bring tasks to workers
//	go run ./lossy 127.0.0.1:7233 --silence 2s    the repetition comes late, as after an election
package main

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"io"
	"log"
	"math"
	"math/rand/v2"
	"net"
	"os"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	_ "go.temporal.io/api/operatorservice/v1"
	_ "go.temporal.io/api/workflowservice/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/emptypb"
)

// No repetition brings back what these answers carry: a task is away until its timeout.
var bringTasks = map[string]bool{
	"PollWorkflowTaskQueue": true, "PollActivityTaskQueue": true, "PollNexusTaskQueue": true, "RespondWorkflowTaskCompleted": true,
}

// What SDKs ask once, to see whether there is a server.
var greetings = map[string]bool{"GetSystemInfo": true, "Check": true}

type proxy struct {
	server    *grpc.ClientConn
	taskShare float64
	silence   time.Duration
	// The fingerprints of the requests that have lost an answer. Each loses one, so that no repetition depends on luck.
	lost   sync.Map
	losses atomic.Int64
}

func (p *proxy) forward(_ any, stream grpc.ServerStream) error {
	method, _ := grpc.MethodFromServerStream(stream)
	// A message keeps the fields that it does not know.
	request, answer := &emptypb.Empty{}, &emptypb.Empty{}
	if err := stream.RecvMsg(request); err != nil {
		return err
	}
	headers, _ := metadata.FromIncomingContext(stream.Context())
	if err := p.server.Invoke(metadata.NewOutgoingContext(stream.Context(), headers), method, request, answer); err != nil {
		return err
	}
	if p.loses(method, request) {
		p.losses.Add(1)
		time.Sleep(time.Duration(rand.Float64() * float64(p.silence)))
		return status.Error(codes.Unavailable, "the answer to "+path.Base(method)+" was lost")
	}
	return stream.SendMsg(answer)
}

func (p *proxy) loses(method string, request proto.Message) bool {
	if greetings[path.Base(method)] {
		return false
	}
	if bringTasks[path.Base(method)] {
		return rand.Float64() < p.taskShare
	}
	_, isRepeated := p.lost.LoadOrStore(fingerprint(method, request), true)
	return !isRepeated
}

// The same for a call and its repetition, for which an SDK may write the entries of maps in another order.
func fingerprint(method string, request proto.Message) [sha256.Size]byte {
	bytes, _ := proto.Marshal(request)
	name := protoreflect.FullName(strings.ReplaceAll(strings.TrimPrefix(method, "/"), "/", "."))
	if found, err := protoregistry.GlobalFiles.FindDescriptorByName(name); err == nil {
		known := dynamicpb.NewMessage(found.(protoreflect.MethodDescriptor).Input())
		if proto.Unmarshal(bytes, known) == nil {
			bytes, _ = proto.MarshalOptions{Deterministic: true}.Marshal(known)
		}
	}
	return sha256.Sum256(append(bytes, method...))
}

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: lossy ADDRESS [--tasks SHARE] [--silence DURATION]")
	}
	flags := flag.NewFlagSet("lossy", flag.ExitOnError)
	tasks := flags.Float64("tasks", 0, "the share of the answers with tasks that are lost too, by chance")
	silence := flags.Duration("silence", 0, "so long at most, by chance, a caller waits before it hears of a loss")
	_ = flags.Parse(os.Args[2:])
	// Limits are the server's business.
	unbounded := grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32))
	server, err := grpc.NewClient(os.Args[1], grpc.WithTransportCredentials(insecure.NewCredentials()), unbounded)
	if err != nil {
		log.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	p := &proxy{server: server, taskShare: *tasks, silence: *silence}
	front := grpc.NewServer(grpc.UnknownServiceHandler(p.forward), grpc.MaxRecvMsgSize(math.MaxInt32))
	go func() { log.Fatal(front.Serve(listener)) }()
	fmt.Println(listener.Addr())
	_, _ = io.Copy(io.Discard, os.Stdin)
	fmt.Println(p.losses.Load())
}
