/** The document of `GET /console/status`. Its `status` is the output of `trireme status -o json`. */

export interface StoreMember {
  endpoint: string;
  errors: string[];
  /** Added by `withMemberNames`. */
  name?: string;
  /** This and the following fields are absent if the member does not respond. */
  id?: string;
  role?: "leader" | "follower" | "learner";
  release?: string | null;
  revision?: number;
  term?: number;
  diskBytes?: number;
  quotaBytes?: number;
  lag?: number;
  behindLeader?: number | null;
}

export interface Checks {
  ok: boolean;
  failing: string[];
  warnings?: string[];
  error?: string;
}

export interface ApiServer {
  name: string;
  url: string;
  livez: Checks;
  readyz: Checks;
}

export interface Lease {
  lease: string;
  holder?: string;
  secondsSinceRenewal?: number;
  leaseDurationSeconds?: number;
  error?: string;
}

export interface Backup {
  server: string;
  target: string;
  lastBackupTime: string | null;
  bytes: number | null;
  archiveLagSeconds: number | null;
  warnings: string[];
}

/** How the voters that are left continue without a quorum. */
export type Takeover = "manual" | "automatic" | "lossy";

export interface Topology {
  members: {
    id: string;
    name: string;
    region: string | null;
    zone: string | null;
    role: string;
    up: boolean;
    displaced?: boolean;
  }[];
  roundTrips: { from: string; to: string; milliseconds: number | null; connected: boolean }[];
  losses: {
    kind: string;
    name: string;
    members: string[];
    survives: boolean;
    survivesNow: boolean;
    takeover?: Takeover | null;
    takeoverNow?: Takeover | null;
  }[];
  /** Each of two regions has half of the voters. */
  equalSites?: boolean;
  /** Whether any member that responds has a leader. */
  memberLossesSurvivedNow?: number;
  warnings: string[];
}

export interface Finding {
  code: string;
  weight: "note" | "warning" | "fault";
  /** Empty, like the remedy, if the message says it. */
  subject: string;
  message: string;
  remedy: string;
}

export interface ClusterStatus {
  /** Of the control plane alone: the console's samples leave the nodes out. */
  verdict: { state: "Healthy" | "Warning" | "Degraded" | "Unavailable" | "Unknown"; summary: string; advice: string[] };
  quorum: { state: "Held" | "NoLeader" | "Lost" | "Unreachable" | "Unknown"; split?: boolean };
  members: StoreMember[];
  apiServers: ApiServer[];
  leaders: Lease[];
  certificates: { of: string; notAfter: string; daysLeft: number }[];
  findings: Finding[];
  troubles: string[];
  topology?: Topology | null;
  backups?: Backup[];
  upgrade?: { formatLevel: number | null; canFinalize: boolean } | null;
}

export interface Election {
  time: number;
  /** `store`, or the name of a Lease. */
  role: string;
  leader: string | null;
  term: number | null;
}

export interface TrafficSample {
  time: number;
  requestsPerSecond: number;
  errorsPerSecond: number;
  p50Seconds: number | null;
  p99Seconds: number | null;
}

/** A process of `trireme dev`. */
export interface DevProcess {
  name: string;
  running: boolean;
  partitioned: boolean;
  region?: string;
}

export interface ConsoleStatus {
  status: ClusterStatus | null;
  error: string | null;
  /** Null until the first sample. */
  time: number | null;
  elections: Election[];
  traffic: TrafficSample[];
  processes: DevProcess[];
}
