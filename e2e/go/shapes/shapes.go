package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"go.temporal.io/sdk/client"
	"go.temporal.io/sdk/worker"
	"go.temporal.io/sdk/workflow"
)

// A shape does so many steps with one workflow id.
type shape func(ctx context.Context, it subject, size int) error

type subject struct {
	client.Client
	options client.StartWorkflowOptions
}

var shapes = map[string]shape{
	"activities":         whole(activities),
	"activities-at-once": whole(activitiesAtOnce),
	"timers-at-once":     whole(timersAtOnce),
	"children-at-once":   whole(childrenAtOnce),
	"signals-at-once":    whole(signalsAtOnce),
	"children-ended":     whole(childrenEnded),
	"texts":              whole(texts),
	"ciphertexts":        whole(ciphertexts),
	"signals": asked(func(ctx context.Context, it subject) error {
		return it.SignalWorkflow(ctx, it.options.ID, "", "step", nil)
	}),
	"updates": asked(func(ctx context.Context, it subject) error {
		_, err := it.UpdateWorkflow(ctx, client.UpdateWorkflowOptions{
			WorkflowID: it.options.ID, UpdateName: "step", WaitForStage: client.WorkflowUpdateStageCompleted,
		})
		return err
	}),
}

func register(works worker.Worker) {
	for _, function := range []any{activities, activitiesAtOnce, timersAtOnce, childrenAtOnce, signalsAtOnce,
		childrenEnded, texts, ciphertexts, listener} {
		works.RegisterWorkflow(function)
	}
	works.RegisterActivity(echo)
}

// The workflow does the steps by itself.
func whole(function func(workflow.Context, int) error) shape {
	return func(ctx context.Context, it subject, size int) error {
		run, err := it.ExecuteWorkflow(ctx, it.options, function, size)
		if err != nil {
			return err
		}
		return run.Get(ctx, nil)
	}
}

// A client asks them of a workflow that waits.
func asked(step func(context.Context, subject) error) shape {
	return func(ctx context.Context, it subject, size int) error {
		if _, err := it.ExecuteWorkflow(ctx, it.options, listener); err != nil {
			return err
		}
		return repeat(size, func() error { return step(ctx, it) })
	}
}

func repeat(times int, step func() error) error {
	for range times {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func atOnce(ctx workflow.Context, size int, begin func(int) workflow.Future) error {
	futures := make([]workflow.Future, size)
	for i := range futures {
		futures[i] = begin(i)
	}
	for _, future := range futures {
		if err := future.Get(ctx, nil); err != nil {
			return err
		}
	}
	return nil
}

func echo(input []byte) ([]byte, error) { return input, nil }

func activity(ctx workflow.Context, input []byte) workflow.Future {
	return workflow.ExecuteActivity(workflow.WithStartToCloseTimeout(ctx, patience), echo, input)
}

func activities(ctx workflow.Context, size int) error { return echoes(ctx, size, nil) }

func echoes(ctx workflow.Context, size int, input []byte) error {
	return repeat(size, func() error { return activity(ctx, input).Get(ctx, nil) })
}

func activitiesAtOnce(ctx workflow.Context, size int) error {
	return atOnce(ctx, size, func(int) workflow.Future { return activity(ctx, nil) })
}

func timersAtOnce(ctx workflow.Context, size int) error {
	return atOnce(ctx, size, func(int) workflow.Future { return workflow.NewTimer(ctx, time.Millisecond) })
}

func childrenAtOnce(ctx workflow.Context, size int) error {
	return atOnce(ctx, size, func(int) workflow.Future { return workflow.ExecuteChildWorkflow(ctx, activities, 0) })
}

func signalsAtOnce(ctx workflow.Context, size int) error {
	child := workflow.ExecuteChildWorkflow(ctx, listener)
	return atOnce(ctx, size, func(int) workflow.Future { return child.SignalChildWorkflow(ctx, "step", nil) })
}

// They are started, and then terminated by the end of their parent.
func childrenEnded(ctx workflow.Context, size int) error {
	return atOnce(ctx, size, func(int) workflow.Future {
		return workflow.ExecuteChildWorkflow(ctx, listener).GetChildWorkflowExecution()
	})
}

const payloadBytes = 100_000

var text, ciphertext = payloads()

func payloads() (text, ciphertext []byte) {
	for len(text) < payloadBytes {
		text = fmt.Appendf(text, `{"id":%q,"amount":%d,"status":"open"},`, rand.Text(), len(text))
	}
	ciphertext = make([]byte, payloadBytes)
	rand.Read(ciphertext)
	return text, ciphertext
}

func texts(ctx workflow.Context, size int) error       { return echoes(ctx, size, text) }
func ciphertexts(ctx workflow.Context, size int) error { return echoes(ctx, size, ciphertext) }

func listener(ctx workflow.Context) error {
	if err := workflow.SetUpdateHandler(ctx, "step", func(workflow.Context) error { return nil }); err != nil {
		return err
	}
	for workflow.GetSignalChannel(ctx, "step").Receive(ctx, nil) {
	}
	return nil
}
