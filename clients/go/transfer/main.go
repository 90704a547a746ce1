// Moves 10 from one account to another, at most once. Tries each node in turn. Usage: transfer FROM TO NODE...
package main

import (
	"context"
	"log"
	"os"
	"strconv"
	"time"

	pb "drover/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// transfer settles the run that sent the last response, and runs the transaction unless that one has committed.
func transfer(node string, from, to []byte, last *pb.RunResponse) error {
	conn, err := grpc.NewClient(node, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	client := pb.NewTransactionsClient(conn)
	if settled, err := client.Settle(ctx, &pb.SettleRunRequest{Token: last.Token}); err != nil || settled.Committed {
		return err
	}
	stream, err := client.Run(ctx)
	call := func(request *pb.RunRequest) bool {
		if err == nil {
			request.Token = append([]byte{}, last.Token...) // Not nil, so that even an empty token is sent.
			stream.Send(request)                            // If this fails, RecvMsg returns the reason.
			err = stream.RecvMsg(last)
		}
		return err == nil
	}
	for last.CommitTs == 0 && call(&pb.RunRequest{Step: &pb.RunRequest_Get{Get: &pb.RunGet{Keys: [][]byte{from}}}}) {
		if balance, err := strconv.Atoi(string(last.Rows[0].Value)); err != nil || balance < 10 {
			log.Fatal("insufficient funds; nothing was changed")
		}
		debit := &pb.Mutation{Key: from, Update: &pb.Mutation_Increment{Increment: -10}}
		credit := &pb.Mutation{Key: to, Update: &pb.Mutation_Increment{Increment: 10}}
		call(&pb.RunRequest{Step: &pb.RunRequest_Write{Write: &pb.RunWrite{Mutations: []*pb.Mutation{debit, credit}}}})
		call(&pb.RunRequest{Step: &pb.RunRequest_Commit{Commit: &pb.Unit{}}}) // With RunAgain, CommitTs is zero.
	}
	return err
}

func main() {
	var last pb.RunResponse
	for _, node := range os.Args[3:] {
		err := transfer(node, []byte(os.Args[1]), []byte(os.Args[2]), &last)
		if err == nil {
			return
		}
		log.Printf("%s: %v", node, err)
	}
	log.Fatalf("every node failed; to learn the outcome, settle the token '%x'", last.Token)
}
