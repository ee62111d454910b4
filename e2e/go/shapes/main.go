// A load of the official SDK: workflows of one shape and size, until so many steps are done. It prints how many those
// were, and fails if any of them does. e2e/python/shapes.py runs it, and says what a step costs the server.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"go.temporal.io/sdk/client"
	"go.temporal.io/sdk/worker"
	"golang.org/x/sync/errgroup"
)

const (
	pollers  = 16
	patience = 10 * time.Minute
)

func main() {
	address := flag.String("address", "127.0.0.1:7233", "of the server")
	name := flag.String("shape", "", fmt.Sprint("one of ", slices.Sorted(maps.Keys(shapes))))
	size := flag.Int("size", 1, "steps of one workflow")
	steps := flag.Int("steps", 1000, "of all workflows")
	inFlight := flag.Int("in-flight", 1, "workflows at a time")
	flag.Parse()
	shape, isKnown := shapes[*name]
	if !isKnown || *size < 1 || *steps < *size || *inFlight < 1 {
		log.Fatal("wanted: a -shape, 1 <= -size <= -steps, and 1 <= -in-flight; see -help")
	}
	workflows := *steps / *size
	if err := drive(*address, shape, *size, workflows, *inFlight); err != nil {
		log.Fatal(err)
	}
	fmt.Println(workflows * *size)
}

func drive(address string, shape shape, size, workflows, inFlight int) error {
	slog.SetLogLoggerLevel(slog.LevelError)
	server, err := client.Dial(client.Options{HostPort: address, Logger: slog.Default()})
	if err != nil {
		return err
	}
	defer server.Close()
	queue := uuid.NewString()
	works := worker.New(server, queue, worker.Options{
		MaxConcurrentWorkflowTaskPollers: pollers,
		MaxConcurrentActivityTaskPollers: pollers,
		DeadlockDetectionTimeout:         patience,
	})
	register(works)
	if err := works.Start(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(inFlight)
	for range workflows {
		options := client.StartWorkflowOptions{ID: uuid.NewString(), TaskQueue: queue, WorkflowTaskTimeout: time.Minute}
		all.Go(func() error { return shape(ctx, subject{server, options}, size) })
	}
	return all.Wait()
}
