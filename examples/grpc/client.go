// Adds 1 to a tally 300 times, through the endpoints in the arguments. Each call is sent twice and applied once.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

func main() {
	var members []TallyClient
	for _, endpoint := range os.Args[1:] {
		connection, err := grpc.NewClient(endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			log.Fatal(err)
		}
		members = append(members, NewTallyClient(connection))
	}
	for sent := range int64(600) {
		number := sent/2 + 1
		total, err := add(members[0], number)
		for status.Code(err) == codes.Unavailable || status.Code(err) == codes.DeadlineExceeded {
			fmt.Printf("call %d fails over to the next member: %v\n", number, status.Code(err)) // safe with an idempotency key
			members = append(members[1:], members[0])
			total, err = add(members[0], number)
		}
		if total.GetSum() != number {
			log.Fatalf("call %d: %v, %v", number, total, err)
		}
	}
}

func add(tally TallyClient, number int64) (*Total, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, "grain", "votes", "user", "alice", "once", fmt.Sprint("vote-", number))
	return tally.Add(ctx, &Amount{Value: 1})
}
