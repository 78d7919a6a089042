//! The kernel's copy of one inode, and the requests in flight.

#[derive(Clone, Copy, Default)]
pub struct Kernel {
    /// The value in the kernel's copy.
    pub copy: u8,
    /// The kernel uses the copy without asking.
    pub is_cached: bool,
    /// The size that the file had when its last page was read.
    pub page: Option<u8>,
    /// The same for a page that a reader has found. The reader keeps a page that is dropped meanwhile.
    pub held_page: Option<u8>,
    /// The value that the inode had when the kernel read its cached ACL.
    pub acl: Option<u8>,
    /// The end of a write whose reply the writer has not processed yet.
    pub write_reply: Option<u8>,
    /// The size in an unprocessed reply to a change of attributes, which the kernel never discards.
    pub unconditional_reply: Option<u8>,
    pub resize: Option<ResizeStage>,
    pub threads: [Thread; 2],
    pub refresh: Option<Refresh>,
}

#[derive(Clone, Copy, Default, Hash)]
pub struct Thread {
    pub stage: Stage,
    /// The value when the call began. A smaller result is wrong.
    pub least: u8,
    /// The request is a lookup, so a request for attributes follows.
    pub is_lookup: bool,
    /// The copy was updated since the request began, so the kernel will discard the reply.
    pub is_overtaken: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Stage {
    #[default]
    Idle,
    Asked,
    /// The mount has chosen the reply, and sends it after a moment.
    Delayed {
        value: u8,
    },
    Replied {
        value: u8,
        may_cache: bool,
    },
}

/// A truncation or an allocation that extends the file. In all stages, the kernel discards other replies.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum ResizeStage {
    Asked,
    Applied { size: u8 },
    Replied { size: u8 },
}

/// An unprocessed reply to the refresher.
#[derive(Clone, Copy)]
pub struct Refresh {
    /// The thread that waits for the refresher.
    pub thread: usize,
    pub value: u8,
    pub is_overtaken: bool,
}

impl Kernel {
    /// Each update of the copy overtakes all requests in flight.
    pub fn update(&mut self, value: u8, may_cache: bool) {
        self.copy = value;
        self.is_cached = may_cache;
        for thread in &mut self.threads {
            thread.is_overtaken = thread.stage != Stage::Idle;
        }
        if let Some(refresh) = &mut self.refresh {
            refresh.is_overtaken = true;
        }
    }

    /// `FUSE_NOTIFY_INVAL_INODE`
    pub fn invalidate(&mut self) {
        self.acl = None;
        self.update(self.copy, false);
    }

    /// `FUSE_NOTIFY_STORE`
    pub fn extend(&mut self, size: u8) {
        if size > self.copy {
            self.update(size, false);
        }
    }

    /// The size that `stat` returns on Linux 7.3. Earlier kernels always return that of the reply.
    pub fn size_for_stat(&self, replied: u8) -> u8 {
        if self.resize.is_some() { replied.min(self.copy) } else { replied }
    }

    /// Whether the caller of a change of attributes or of a resize has not processed its reply yet.
    pub fn has_reply_to_change(&self) -> bool {
        self.unconditional_reply.is_some() || matches!(self.resize, Some(ResizeStage::Replied { .. }))
    }

    pub fn has_thread(&self, is_wanted: impl Fn(Stage) -> bool) -> bool {
        self.threads.iter().any(|thread| is_wanted(thread.stage))
    }

    pub fn has_replies(&self) -> bool {
        self.has_thread(|stage| matches!(stage, Stage::Delayed { .. } | Stage::Replied { .. }))
    }

    /// Whether a reader can get zeros that the file never had: those between the end of an old page and the size.
    pub fn shows_false_zeros(&self) -> bool {
        [self.page, self.held_page].into_iter().flatten().any(|end| end < self.copy)
    }
}
