// Prints the rows under a prefix, and then every change. A deleted key has "". Usage: feed NAME PREFIX NODE...
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	pb "drover/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
)

// show exits if it cannot print, because the next acknowledgement would cover this event too.
func show(event *pb.WatchEvent) {
	line := fmt.Sprintf("%d %q %q", event.CommitTs, event.Key, event.Version.GetValue())
	if expireAt := event.Version.GetExpireAt(); expireAt != 0 {
		line += fmt.Sprintf(" expires %d", expireAt)
	}
	if _, err := fmt.Println(line); err != nil {
		log.Fatal(err)
	}
}

// consume reads the feed until the node fails, and keeps the position in the request.
func consume(node string, request *pb.ReadFeedRequest) error {
	pings := grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second})
	conn, err := grpc.NewClient(node, pings, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	client := pb.NewFeedsClient(conn)
	stream, err := client.Read(context.Background(), request, grpc.MaxCallRecvMsgSize(32<<20))
	var events []*pb.WatchEvent
	for err == nil {
		var batch *pb.FeedBatch
		batch, err = stream.Recv()
		events = append(events, batch.GetEvents()...)
		if err == nil && !batch.Fragment {
			for _, event := range events {
				show(event)
			}
			events, request.Resume = nil, batch.Token
			_, err = client.Ack(context.Background(), &pb.AckFeedRequest{Token: batch.Token})
		}
	}
	return err
}

func main() {
	prefix, nodes := &pb.ReadFeedRequest_Prefix{Prefix: []byte(os.Args[2])}, os.Args[3:]
	request := &pb.ReadFeedRequest{Name: os.Args[1], Keys: prefix, Initial: true}
	for attempt := 0; ; attempt++ {
		node := nodes[attempt%len(nodes)]
		err := consume(node, request)
		log.Printf("%s: %v", node, err)
		switch status.Code(err) {
		case codes.FailedPrecondition, codes.InvalidArgument, codes.PermissionDenied, codes.Unauthenticated,
			codes.Unimplemented:
			os.Exit(1)
		}
		time.Sleep(time.Second)
	}
}
