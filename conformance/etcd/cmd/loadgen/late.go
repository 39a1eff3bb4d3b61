package main

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// late starts watchers in the past, one after the other, and times each until it has caught up.
// The newest revisions must be updates. Successive watchers start at different revisions, between
// half of --late-events back and all of it, so that none gets a response made for another.
func (l *load) late(ctx context.Context) (*measurement, error) {
	time.Sleep(l.opts.latePause)
	farthest := min(l.opts.lateEvents, l.opts.objects)
	var times []time.Duration
	began := time.Now()
	for i := range l.opts.watchers {
		sent := time.Now()
		if err := l.catchUp(ctx, int64(farthest-i*farthest/2/l.opts.watchers)); err != nil {
			return nil, fmt.Errorf("watcher %d: %w", i, err)
		}
		times = append(times, time.Since(sent))
	}
	return rate(times, time.Since(began)), nil
}

// catchUp receives and checks the newest events on a new watch.
func (l *load) catchUp(ctx context.Context, events int64) error {
	ctx, cancel := context.WithTimeout(ctx, l.opts.opTimeout)
	defer cancel()
	w := &watcher{load: l, client: l.clients[0]}
	head := l.start + l.writes.Load()
	next := head - events + 1
	for response := range w.client.Watch(ctx, l.opts.prefix, clientv3.WithPrefix(), clientv3.WithRev(next), clientv3.WithPrevKV()) {
		if err := response.Err(); err != nil {
			return err
		}
		for _, event := range response.Events {
			if event.Kv.ModRevision != next {
				return fmt.Errorf("event at revision %d, want %d", event.Kv.ModRevision, next)
			}
			if err := w.checkEvent(event); err != nil {
				return err
			}
			next++
		}
		if next > head {
			return nil
		}
	}
	return fmt.Errorf("the watch ended before revision %d", next)
}
