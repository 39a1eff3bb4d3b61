package main

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const renewedTTL = 3600

// renew renews one lease on one stream, a request at a time. It bypasses clientv3's KeepAlive,
// which sets its own pace, and KeepAliveOnce, which opens a stream for every request.
func (l *load) renew(ctx context.Context) (*measurement, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	leases := pb.NewLeaseClient(l.clients[0].ActiveConnection())
	lease, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: renewedTTL})
	if err != nil {
		return nil, err
	}
	stream, err := leases.LeaseKeepAlive(ctx)
	if err != nil {
		return nil, err
	}
	latencies := make([]time.Duration, l.opts.renewals)
	started := time.Now()
	for i := range latencies {
		sent := time.Now()
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: lease.ID}); err != nil {
			return nil, err
		}
		answer, err := stream.Recv()
		if err != nil {
			return nil, err
		}
		latencies[i] = time.Since(sent)
		if answer.ID != lease.ID || answer.TTL != renewedTTL {
			return nil, fmt.Errorf("lease %x renewed for %d s, want %x for %d s", answer.ID, answer.TTL, lease.ID, renewedTTL)
		}
	}
	return rate(latencies, time.Since(started)), nil
}
