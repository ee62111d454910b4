// A load of workflows that never end: each waits for a timer, and for signals or updates that come to them in a random order.
// Or a page of the history of each is read. It prints how long the steps took, and fails if any does. e2e/python/entities.py and
// long_histories.py run it.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"go.temporal.io/api/common/v1"
	"go.temporal.io/api/enums/v1"
	"go.temporal.io/api/update/v1"
	"go.temporal.io/api/workflowservice/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

const (
	namespace = "default"
	patience  = time.Hour
	// For the first polls to arrive: a sticky queue without any counts as deserted.
	headStart  = 300 * time.Millisecond
	pageEvents = 100
)

type load struct {
	ctx    context.Context
	server workflowservice.WorkflowServiceClient
	// By workflow id: a token for each start and each signal that the worker is done with.
	handled map[string]chan struct{}
	burst   int
	markers int
}

var steps = map[string]func(*load, string){
	"starts": (*load).start, "signals": (*load).signal, "updates": (*load).update, "oldest": (*load).oldestPage, "newest": (*load).newestPage,
}

func main() {
	address := flag.String("address", "127.0.0.1:7233", "of the server")
	kind := flag.String("of", "", "what the steps are: starts, signals or updates, or to read the oldest or the newest page")
	name := flag.String("name", "entity", "with which the ids of the workflows begin")
	workflows := flag.Int("workflows", 1000, "that take turns")
	count := flag.Int("steps", 1000, "of all workflows")
	burst := flag.Int("burst", 1, "signals of a step, which then waits until the worker has had them")
	markers := flag.Int("markers", 0, "that the worker records with each task")
	inFlight := flag.Int("in-flight", 1, "steps at a time, at most")
	rate := flag.Int("rate", 0, "steps that begin in a second on average, from which their time counts; 0: as many as can be")
	flag.Parse()
	step, isKnown := steps[*kind]
	if !isKnown || *count < 1 || *burst < 1 || *inFlight < 1 || *workflows < *inFlight {
		log.Fatal("wanted: -of, 1 <= -steps, 1 <= -burst, and 1 <= -in-flight <= -workflows; see -help")
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	connection := must(grpc.NewClient(*address, grpc.WithTransportCredentials(insecure.NewCredentials())))
	l := &load{ctx, workflowservice.NewWorkflowServiceClient(connection), map[string]chan struct{}{}, *burst, *markers}
	var ids []string
	for _, number := range rand.Perm(*workflows) {
		ids = append(ids, fmt.Sprint(*name, "-", number))
		l.handled[ids[len(ids)-1]] = make(chan struct{}, *burst)
	}
	for range *inFlight + 1 {
		go l.work(normalQueue)
		go l.work(stickyQueue)
	}
	time.Sleep(headStart)
	locks := make([]sync.Mutex, len(ids))
	report(drive(*count, *inFlight, *rate, func(number int) {
		locks[number%len(ids)].Lock()
		defer locks[number%len(ids)].Unlock()
		step(l, ids[number%len(ids)])
	}))
	// Before the polls that are still open can fail.
	os.Exit(0)
}

// Returns how long each step took, and all.
func drive(count, inFlight, rate int, step func(int)) ([]time.Duration, time.Duration) {
	var next atomic.Int64
	var all sync.WaitGroup
	took, offsets, begun := make([]time.Duration, count), arrivals(count, rate), time.Now()
	for range inFlight {
		all.Go(func() {
			for number := int(next.Add(1)) - 1; number < count; number = int(next.Add(1)) - 1 {
				due := time.Now()
				if rate > 0 {
					due = begun.Add(offsets[number])
					time.Sleep(time.Until(due))
				}
				step(number)
				took[number] = time.Since(due)
			}
		})
	}
	all.Wait()
	return took, time.Since(begun)
}

// By chance, and the same in each run. At even gaps the wake-up for one step would come with another step, and share its sync.
func arrivals(count, rate int) []time.Duration {
	offsets, chance := make([]time.Duration, count), rand.New(rand.NewPCG(1, 1))
	for number := range offsets {
		offsets[number] = time.Duration(chance.Float64() * float64(count) / float64(max(rate, 1)) * float64(time.Second))
	}
	slices.Sort(offsets)
	return offsets
}

func report(took []time.Duration, whole time.Duration) {
	slices.Sort(took)
	ms := func(percent int) float64 { return took[(len(took)-1)*percent/100].Seconds() * 1000 }
	figures := map[string]any{"per_second": float64(len(took)) / whole.Seconds(), "latency_ms": map[string]float64{"p50": ms(50), "p99": ms(99)}}
	must(0, json.NewEncoder(os.Stdout).Encode(figures))
}

func (l *load) start(id string) {
	must(l.server.StartWorkflowExecution(l.ctx, &workflowservice.StartWorkflowExecutionRequest{
		Namespace: namespace, WorkflowId: id, WorkflowType: &common.WorkflowType{Name: "entity"}, TaskQueue: normalQueue, RequestId: uuid.NewString(),
	}))
	<-l.handled[id]
}

func (l *load) signal(id string) {
	for range l.burst {
		must(l.server.SignalWorkflowExecution(l.ctx, &workflowservice.SignalWorkflowExecutionRequest{
			Namespace: namespace, WorkflowExecution: &common.WorkflowExecution{WorkflowId: id}, SignalName: "step", RequestId: uuid.NewString(),
		}))
	}
	for range l.burst {
		<-l.handled[id]
	}
}

func (l *load) update(id string) {
	answer := must(l.server.UpdateWorkflowExecution(l.ctx, &workflowservice.UpdateWorkflowExecutionRequest{
		Namespace:         namespace,
		WorkflowExecution: &common.WorkflowExecution{WorkflowId: id},
		WaitPolicy:        &update.WaitPolicy{LifecycleStage: enums.UPDATE_WORKFLOW_EXECUTION_LIFECYCLE_STAGE_COMPLETED},
		Request:           &update.Request{Meta: &update.Meta{UpdateId: uuid.NewString()}, Input: &update.Input{Name: "step"}},
	}))
	if answer.GetOutcome().GetSuccess() == nil {
		log.Fatalf("an update of %s has not succeeded: %v", id, answer)
	}
}

func (l *load) oldestPage(id string) {
	events := must(l.server.GetWorkflowExecutionHistory(l.ctx, &workflowservice.GetWorkflowExecutionHistoryRequest{
		Namespace: namespace, Execution: &common.WorkflowExecution{WorkflowId: id}, MaximumPageSize: pageEvents,
	})).History.Events
	if len(events) < pageEvents || events[0].EventId != 1 {
		log.Fatalf("that is not the oldest page of %s: %v", id, events)
	}
}

func (l *load) newestPage(id string) {
	events := must(l.server.GetWorkflowExecutionHistoryReverse(l.ctx, &workflowservice.GetWorkflowExecutionHistoryReverseRequest{
		Namespace: namespace, Execution: &common.WorkflowExecution{WorkflowId: id}, MaximumPageSize: pageEvents,
	})).History.Events
	if len(events) < pageEvents || events[0].EventId < events[1].EventId {
		log.Fatalf("that is not the newest page of %s: %v", id, events)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
