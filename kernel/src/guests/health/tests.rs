use super::*;

const PANIC: &str = "[    3.1] ---[ end Kernel panic - not syncing: sysrq triggered crash ]---\r\n";
const EXCEPTION: &str = "\r\n\r\nSynchronous Exception at 0x0000000047A0B3C4\r\n";

struct Scene {
    monitor: HealthMonitor,
    sample: Sample,
    output: &'static str,
}

impl Scene {
    /// A guest with firmware and without an agent, which has just printed `output`.
    fn after(output: &'static str) -> Self {
        let sample = Sample {
            console_position: output.len() as u64,
            disk_requests: 0,
            waits_for_disk: false,
            frames_sent: 0,
            bytes_sent: 0,
            runnable_us: 0,
            cpu_cap: 0,
            has_firmware: true,
            code: CodeSeen::default(),
            agent: GuestAgentStatus::Absent,
        };
        let mut scene = Self {
            monitor: HealthMonitor::NEW,
            sample,
            output,
        };
        scene.run(1, &[in_program]);
        scene
    }

    /// The guest does all of `actions` before each sample.
    fn run(&mut self, samples: u32, actions: &[fn(&mut Sample)]) -> Option<Symptom> {
        for _ in 0..samples {
            self.sample.code = CodeSeen::default();
            actions.iter().for_each(|it| it(&mut self.sample));
            self.monitor.observe(self.sample, &|_, to| {
                to[..self.output.len()].copy_from_slice(self.output.as_bytes());
                self.output.len()
            });
        }
        self.monitor.symptom()
    }
}

fn spins(it: &mut Sample) {
    it.runnable_us += SAMPLE_INTERVAL_US;
}

fn sends(it: &mut Sample) {
    it.frames_sent += 1;
    it.bytes_sent += 200;
}

fn answers_probe(it: &mut Sample) {
    it.frames_sent += 1;
    it.bytes_sent += 74;
}

fn in_firmware(it: &mut Sample) {
    it.code.firmware = true;
}

fn in_kernel(it: &mut Sample) {
    it.code.kernel = true;
}

fn in_program(it: &mut Sample) {
    it.code.user = true;
}

fn answers(it: &mut Sample) {
    it.agent = GuestAgentStatus::Done;
}

const IO: [fn(&mut Sample); 5] = [
    sends,
    |it| it.frames_sent += REFLEX_FRAMES + 1,
    |it| it.console_position += 1,
    |it| it.disk_requests += 1,
    |it| it.waits_for_disk = true,
];

#[test]
fn a_panic_is_certain_if_the_kernel_spins_even_under_a_cap() {
    let mut scene = Scene::after(PANIC);
    assert_eq!(scene.run(CRASH_SAMPLES - 1, &[in_kernel, spins]), None);
    assert_eq!(
        scene.run(1, &[in_kernel, spins, sends]),
        Some(Symptom::KernelPanic)
    );
    scene.sample.cpu_cap = 10;
    assert_eq!(
        scene.run(100, &[|it| it.runnable_us += SAMPLE_INTERVAL_US / 10]),
        Some(Symptom::KernelPanic)
    );
}

#[test]
fn an_old_log_is_at_most_a_guess() {
    assert_eq!(
        Scene::after(PANIC).run(100, &[in_kernel]),
        Some(Symptom::PanicOutput)
    );
    assert_eq!(
        Scene::after(PANIC).run(100, &[in_kernel, spins, answers]),
        None
    );
    assert_eq!(Scene::after(EXCEPTION).run(100, &[in_kernel, spins]), None);
    let mut busy = Scene::after(PANIC);
    busy.run(1, &[in_program, spins]);
    assert_eq!(busy.run(100, &[in_kernel, spins]), None);
}

#[test]
fn a_firmware_exception_is_certain() {
    assert_eq!(
        Scene::after(EXCEPTION).run(CRASH_SAMPLES, &[in_firmware, spins]),
        Some(Symptom::FirmwareCrash)
    );
}

#[test]
fn a_stall_in_the_firmware_ends_with_any_io_or_a_kernel() {
    for progress in IO.into_iter().chain([in_kernel as fn(&mut Sample)]) {
        let mut scene = Scene::after("grub> ");
        assert_eq!(scene.run(STALL_SAMPLES - 1, &[in_firmware, spins]), None);
        assert_eq!(scene.run(1, &[]), Some(Symptom::FirmwareStall));
        assert_eq!(scene.run(1, &[progress]), None);
    }
}

#[test]
fn idle_guests_are_neither_reported_nor_interrupted() {
    let (mut linux, mut bare_metal) = (Scene::after("login: "), Scene::after("ready\n"));
    bare_metal.sample.has_firmware = false;
    assert_eq!(linux.run(100, &[in_kernel]), None);
    assert_eq!(bare_metal.run(100, &[in_firmware]), None);
    assert!(!linux.monitor.needs_code_sample() && !bare_metal.monitor.needs_code_sample());
}

#[test]
fn a_lost_agent_is_reported_only_without_io() {
    for lost in [GuestAgentStatus::Silent, GuestAgentStatus::Absent] {
        for progress in IO.into_iter().chain([answers as fn(&mut Sample)]) {
            let mut scene = Scene::after("login: ");
            assert_eq!(scene.run(100, &[in_kernel, answers]), None);
            scene.sample.agent = lost;
            assert_eq!(scene.run(STALL_SAMPLES - 1, &[answers_probe]), None);
            assert_eq!(scene.run(1, &[]), Some(Symptom::AgentSilent));
            assert_eq!(scene.run(1, &[progress]), None);
        }
    }
}

#[test]
fn only_kernel_messages_may_follow_a_crash() {
    for (output, crash) in [
        (PANIC, Crash::Kernel),
        (
            "---[ end Kernel panic - not syncing: No working init found. ]---\n",
            Crash::Kernel,
        ),
        ("[    3.1] Memory Limit: none\r\n", Crash::Kernel),
        (
            "Memory Limit: none\r\nRebooting in 600 seconds..\r\n",
            Crash::Kernel,
        ),
        (EXCEPTION, Crash::Firmware),
    ] {
        let with = |more: &str| crash_at_end([output, more].concat().as_bytes());
        assert_eq!(
            ["", "[   91.5] random: crng init done\r\n"].map(with),
            [Some(crash); 2]
        );
        assert_eq!(
            ["~ # ", "[root@web ~]# ", "[  OK  ] Started\r\n", "["].map(with),
            [None; 4]
        );
    }
    assert_eq!(
        [&b""[..], b"\n\n", b"\xff\n[1"].map(crash_at_end),
        [None; 3]
    );
}
