//! Finds stored schedules whose cron expression or time zone this version can't read. They would silently never run.

use crate::ledger::Ledger;
use crate::timetable::Timetable;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::alerts::alert_state::WorkKind;
use relais_protocol::record::Record;

impl Ledger {
    /// Returns the records that open alerts about unreadable schedules, or close them once the schedules are fixed.
    #[must_use]
    pub fn review_schedules(&self) -> Vec<Record> {
        let condition = |subject, why| Record::AlertCondition(Box::new(subject), WorkKind::Subject, why);

        let mut records = Vec::new();
        for (row, _) in self.schedules() {
            let subject = Self::subject_of_definition(&row.schedule);
            if matches!(subject, Subject::Service(_)) {
                continue;
            }

            let has_alert = self.has_condition(&subject, WorkKind::Subject);
            match Timetable::of(&row.schedule) {
                Ok(_) if has_alert => records.push(condition(subject, None)),
                Err(error) if !has_alert && !row.paused => {
                    let why = format!("it won't run until you correct its schedule: {error}");
                    // Version 0.9.0 looks up the definition only for a `Workflow` subject. The alert then has the
                    // definition's real subject and channels, even if it is a plain schedule.
                    records.push(condition(Subject::Workflow(row.schedule.name.to_string()), Some(why)));
                }
                _ => {}
            }
        }
        records
    }
}
