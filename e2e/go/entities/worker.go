package main

import (
	"log"
	"slices"
	"time"

	"go.temporal.io/api/command/v1"
	"go.temporal.io/api/common/v1"
	"go.temporal.io/api/enums/v1"
	"go.temporal.io/api/protocol/v1"
	"go.temporal.io/api/taskqueue/v1"
	"go.temporal.io/api/update/v1"
	"go.temporal.io/api/workflowservice/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
)

// The worker keeps nothing and so never forgets a workflow: one of an SDK would read the history of each again.
var (
	normalQueue = &taskqueue.TaskQueue{Name: "entities"}
	stickyQueue = &taskqueue.TaskQueue{Name: "entities-sticky", Kind: enums.TASK_QUEUE_KIND_STICKY, NormalName: normalQueue.Name}
	// With the timeout of the SDKs.
	sticky = &taskqueue.StickyExecutionAttributes{WorkerTaskQueue: stickyQueue, ScheduleToStartTimeout: durationpb.New(5 * time.Second)}
	sleep  = &command.Command{
		CommandType: enums.COMMAND_TYPE_START_TIMER,
		Attributes: &command.Command_StartTimerCommandAttributes{
			StartTimerCommandAttributes: &command.StartTimerCommandAttributes{TimerId: "sleep", StartToFireTimeout: durationpb.New(24 * time.Hour)},
		},
	}
	mark = &command.Command{
		CommandType: enums.COMMAND_TYPE_RECORD_MARKER,
		Attributes: &command.Command_RecordMarkerCommandAttributes{
			RecordMarkerCommandAttributes: &command.RecordMarkerCommandAttributes{MarkerName: "step"},
		},
	}
)

func (l *load) work(queue *taskqueue.TaskQueue) {
	for {
		task := must(l.server.PollWorkflowTaskQueue(l.ctx, &workflowservice.PollWorkflowTaskQueueRequest{Namespace: namespace, TaskQueue: queue}))
		if len(task.TaskToken) == 0 {
			continue
		}
		if len(task.NextPageToken) > 0 {
			log.Fatalf("%v has come with its whole history", task.WorkflowExecution)
		}
		done := &workflowservice.RespondWorkflowTaskCompletedRequest{Namespace: namespace, TaskToken: task.TaskToken, StickyAttributes: sticky}
		done.Commands = slices.Repeat([]*command.Command{mark}, l.markers)
		handled := 0
		if task.PreviousStartedEventId == 0 {
			done.Commands, handled = append(done.Commands, sleep), 1
		}
		for _, event := range task.History.Events {
			if event.EventId > task.PreviousStartedEventId && event.EventType == enums.EVENT_TYPE_WORKFLOW_EXECUTION_SIGNALED {
				handled++
			}
		}
		for _, message := range task.Messages {
			done.Messages = append(done.Messages, answersTo(message)...)
		}
		must(l.server.RespondWorkflowTaskCompleted(l.ctx, done))
		for range handled {
			l.handled[task.WorkflowExecution.WorkflowId] <- struct{}{}
		}
	}
}

// The update is accepted and completed at once.
func answersTo(request *protocol.Message) []*protocol.Message {
	id := request.ProtocolInstanceId
	answer := func(name string, body proto.Message) *protocol.Message {
		return &protocol.Message{Id: id + "/" + name, ProtocolInstanceId: id, Body: must(anypb.New(body))}
	}
	success := &update.Outcome{Value: &update.Outcome_Success{Success: &common.Payloads{}}}
	return []*protocol.Message{
		answer("accept", &update.Acceptance{AcceptedRequestMessageId: request.Id, AcceptedRequestSequencingEventId: request.GetEventId()}),
		answer("complete", &update.Response{Meta: &update.Meta{UpdateId: id}, Outcome: success}),
	}
}
