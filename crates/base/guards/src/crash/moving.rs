//! The steps of a move at which a test can abort the process.

named! {
    /// A log entry that advances a move in its source or target group.
    MoveEntry {
        /// The target creates a shard for the copy.
        PrepareImport: "prepare_import";
        /// The source starts tracking writes.
        Arm: "arm";
        /// The target imports the first chunk.
        FirstChunk: "first_chunk";
        /// The target imports a later chunk of the initial copy.
        LaterChunk: "later_chunk";
        /// The target imports tracked writes while the source still accepts writes.
        ListedChunk: "listed_chunk";
        /// The target imports the remaining rows and closes the import.
        LastChunk: "last_chunk";
        /// The source starts rejecting new writes.
        FenceWrites: "fence_writes";
        /// The source starts rejecting all writes.
        Seal: "seal";
        /// The source starts rejecting reads.
        FenceReads: "fence_reads";
        /// Either group lifts the fence or reopens the import of an older epoch.
        Clear: "clear";
        /// The target takes ownership of the range.
        Activate: "activate";
        /// The source releases the range and deletes its data.
        Release: "release";
        /// Either group retires an abandoned job. The target drops its copy.
        Retire: "retire";
    }
}

named! {
    /// A catalog log entry that records a move's progress.
    JobMark {
        /// The copy begins.
        Begin: "begin";
        /// The source's checksum is known.
        Scanned: "scanned";
        /// The range becomes a separate route.
        Carve: "carve";
        /// Writes are fenced.
        Fence: "fence";
        /// The range is sealed and can no longer change.
        Sealed: "sealed";
        /// The cutover is about to happen.
        CutOver: "cut_over";
        /// The catalog assigns the range to the target.
        HandOver: "hand_over";
        /// The target serves the range.
        Activated: "activated";
        /// The job moves to the history.
        Finish: "finish";
        /// The write fence is lifted.
        Unfence: "unfence";
        /// The copy differs from the source, so the job restarts it.
        StartOver: "start_over";
        /// The job fails but can be retried.
        Fail: "fail";
        /// The operator requests a retry.
        Retry: "retry";
        /// The job is abandoned.
        Abandon: "abandon";
        /// The abandoned job frees its range for other jobs.
        Freed: "freed";
        /// The abandoned job moves to the history.
        Abandoned: "abandoned";
    }
}
